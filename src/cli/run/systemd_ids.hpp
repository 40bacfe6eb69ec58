// Passes systemd's watchdog and sockets on to the command.
#pragma once

#include <unistd.h>

#include <charconv>
#include <cstddef>
#include <cstdlib>
#include <limits>
#include <string>
#include <vector>

namespace memcachedlock::cli {

/// Rewrites WATCHDOG_PID and LISTEN_PID, with which systemd identifies the process that owns the
/// watchdog and the activated sockets. A daemon ignores the watchdog and the sockets unless these
/// variables contain its own PID.
class SystemdIds {
 public:
  /// Replaces each variable that contains this process's PID with a placeholder that is long enough
  /// for any PID, so that write_own_pid() can overwrite it in place. Construct the object before
  /// fork().
  SystemdIds();

  /// Writes the caller's PID into the variables. Does not allocate memory, so it is safe in a
  /// forked child.
  void write_own_pid() const noexcept;

 private:
  std::vector<char*> pid_value_buffers_;  // pointers to the values inside the environment
};

constexpr std::size_t max_pid_digits = std::numeric_limits<pid_t>::digits10 + 1;

inline bool env_var_equals_own_pid(const char* variable) {
  const char* const value = std::getenv(variable);
  return value != nullptr && value == std::to_string(getpid());
}

inline SystemdIds::SystemdIds() {
  // LISTEN_PIDFDID is an optional second identifier of this process. Remove it, because a daemon
  // ignores the sockets if it identifies a different process.
  if (env_var_equals_own_pid("LISTEN_PID")) unsetenv("LISTEN_PIDFDID");

  const std::string placeholder(max_pid_digits, '0');
  for (const char* const name : {"WATCHDOG_PID", "LISTEN_PID"}) {
    if (env_var_equals_own_pid(name) && setenv(name, placeholder.c_str(), 1) == 0)
      pid_value_buffers_.push_back(std::getenv(name));
  }
}

inline void SystemdIds::write_own_pid() const noexcept {
  for (char* const value : pid_value_buffers_)
    *std::to_chars(value, value + max_pid_digits, getpid()).ptr = '\0';
}

}  // namespace memcachedlock::cli
