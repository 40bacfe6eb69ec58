// Builds the command lines that messages suggest.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <string>

#include "memcachedlock/client_options.hpp"

namespace memcachedlock::detail {

/// Returns the start of a shell command that runs the tool on `servers`. It includes the client's
/// prefix, because the command would otherwise act on another application's server list.
inline std::string tool_command(const std::string& servers, const ClientOptions& options) {
  std::string command = "memcachedlock --servers " + servers;
  if (options.prefix == ClientOptions().prefix) return command;

  command += " --prefix '";
  for (const char c : options.prefix) command += c == '\'' ? R"('\'')" : std::string(1, c);
  return command + '\'';
}

}  // namespace memcachedlock::detail
