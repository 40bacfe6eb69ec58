#include "cli/options.hpp"

#include <fmt/format.h>

#include <cerrno>
#include <cstdlib>
#include <fstream>
#include <system_error>
#include <utility>

namespace memcachedlock::cli {

namespace {

/// Returns the first line of the file. No option takes the password itself, because all users of
/// the machine can see command lines.
std::string read_password(const std::string& file) {
  errno = 0;
  std::ifstream in(file);
  if (in.peek() == std::ifstream::traits_type::eof()) {
    const std::string cause =
        errno == 0 ? "the file is empty" : std::generic_category().message(errno);
    // The user may have passed the password itself by mistake, so the message quotes the argument
    // only if it is clearly a path.
    const bool is_clearly_a_path = in.is_open() || (file.starts_with('/') && file.rfind('/') > 0);
    throw UsageError(fmt::format("cannot read the password from {}: {}",
                                 is_clearly_a_path ? '"' + file + '"' : "--password-file", cause));
  }
  // Check each byte as it is read, because a device such as /dev/zero never ends its first line.
  std::string line;
  for (char byte = 0; in.get(byte) && byte != '\n'; line += byte) {
    if (byte == '\0')
      throw UsageError(fmt::format(
          "\"{}\" contains a NUL byte, so it is binary or UTF-16; use a UTF-8 text file", file));
  }
  return line;
}

// In the next two functions, a command-line option overrides the corresponding environment
// variable.

void apply_tls_options(const CommonOptions& common, ClientOptions& options) {
  if (!common.uses_tls) {
    if (common.has_tls_flag) options.tls.reset();
    return;
  }
  TlsOptions& tls = options.tls ? *options.tls : options.tls.emplace();
  for (const auto field : {&TlsOptions::ca_file, &TlsOptions::certificate_file,
                           &TlsOptions::key_file, &TlsOptions::server_name}) {
    if (!(common.tls.*field).empty()) tls.*field = common.tls.*field;
  }
}

void apply_credentials(const CommonOptions& common, ClientOptions& options) {
  if (!common.sasl_user.empty()) options.sasl_user = common.sasl_user;
  if (options.sasl_user.empty()) {
    if (common.password_file.empty()) return;
    throw UsageError("--password-file requires --sasl-user");
  }
  options.protocol = Protocol::binary;
  if (!common.password_file.empty()) {
    options.sasl_password = read_password(common.password_file);
  } else if (std::getenv("MEMCACHEDLOCK_PASSWORD") == nullptr) {
    throw UsageError(
        "authentication requires a password; use --password-file or set MEMCACHEDLOCK_PASSWORD");
  }
}

}  // namespace

MemcachedClient CommonOptions::connect(std::shared_ptr<Observer> observer) const {
  ClientOptions options = options_from_environment();
  if (request_timeout) options.connect_timeout = options.operation_timeout = *request_timeout;
  options.prefix = prefix;
  options.best_effort = best_effort.value_or(options.best_effort);
  options.notify = notify;
  options.observer = std::move(observer);
  apply_tls_options(*this, options);
  apply_credentials(*this, options);
  return MemcachedClient(servers ? *servers : servers_from_environment(), std::move(options));
}

}  // namespace memcachedlock::cli
