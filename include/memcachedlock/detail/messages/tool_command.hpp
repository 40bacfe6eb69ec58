// Builds the command lines that messages suggest.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <string>

#include "memcachedlock/client_options.hpp"

namespace memcachedlock::detail {

/// Returns `text` as one literal word for a POSIX shell.
inline std::string shell_quoted(const std::string& text) {
  std::string word = "'";
  for (const char c : text) word += c == '\'' ? R"('\'')" : std::string(1, c);
  return word + '\'';
}

/// Returns an option to append to a command, or "" if `value` is empty.
inline std::string tool_option(const std::string& name, const std::string& value) {
  return value.empty() ? value : ' ' + name + ' ' + shell_quoted(value);
}

/// The text on either side of a suggested command.
struct CommandMarks {
  const char* before = "";
  const char* after = "";
};

/// Returns a shell command that runs the tool on `servers` with `arguments`, and with the options
/// that it needs to see the same locks as the client. The command has no credentials, because
/// services pass error messages on to their callers, so a note that names them follows it.
inline std::string suggest_command(const std::string& servers, const ClientOptions& options,
                                   const std::string& arguments, CommandMarks marks = {}) {
  const bool is_plain =
      servers.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789.,:/_-") == std::string::npos;
  std::string command = "memcachedlock --servers " + (is_plain ? servers : shell_quoted(servers));
  if (options.prefix != ClientOptions().prefix)
    command += " --prefix " + shell_quoted(options.prefix);
  if (options.best_effort) command += " --best-effort";
  if (const auto& tls = options.tls) {
    command += " --tls" + tool_option("--tls-ca", tls->ca_file) +
               tool_option("--tls-name", tls->server_name);
  }
  command = marks.before + command + ' ' + arguments + marks.after;

  std::string names =
      options.tls && !options.tls->certificate_file.empty() ? " --tls-cert, --tls-key," : "";
  if (!options.sasl_user.empty()) names += " --sasl-user, --password-file,";
  if (names.empty()) return command;
  return command + " (the tool also needs your credentials:" + names +
         " or their environment variables)";
}

}  // namespace memcachedlock::detail
