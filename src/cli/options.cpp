#include "cli/options.hpp"

#include <fmt/format.h>

#include <cstdlib>
#include <fstream>
#include <stdexcept>
#include <utility>

namespace memcachedlock::cli {

namespace {

/// Reads the password from the file, or from the environment if `file` is empty. No option takes
/// the password itself, because all users of the machine can see command lines.
std::string read_password(const std::string& file) {
  if (file.empty()) {
    const char* variable = std::getenv("MEMCACHEDLOCK_PASSWORD");
    if (variable == nullptr) {
      throw UsageError(
          "--sasl-user needs a password: give --password-file, or set "
          "MEMCACHEDLOCK_PASSWORD");
    }
    return variable;
  }
  std::ifstream in(file);
  std::string line;
  if (!in || !std::getline(in, line)) {
    throw UsageError(fmt::format("no password can be read from \"{}\"", file));
  }
  return line;
}

/// Each option replaces its variable of the environment.
std::optional<TlsOptions> tls_of(const CommonOptions& common) {
  std::optional<TlsOptions> found = tls_from_environment();
  if (!common.uses_tls) return found;
  TlsOptions tls = found.value_or(TlsOptions{});
  for (const auto text : {&TlsOptions::ca_file, &TlsOptions::certificate_file,
                          &TlsOptions::key_file, &TlsOptions::server_name}) {
    if (!(common.tls.*text).empty()) tls.*text = common.tls.*text;
  }
  return tls;
}

}  // namespace

MemcachedClient CommonOptions::connect(std::shared_ptr<Observer> observer) const {
  ClientOptions options = client;
  options.observer = std::move(observer);
  options.tls = tls_of(*this);
  if (options.sasl_user.empty() && !password_file.empty()) {
    throw UsageError("--password-file is for a login: give --sasl-user too");
  }
  if (!options.sasl_user.empty()) {
    options.protocol = Protocol::binary;
    options.sasl_password = read_password(password_file);
  }
  return MemcachedClient(servers ? *servers : servers_from_environment(), std::move(options));
}

}  // namespace memcachedlock::cli
