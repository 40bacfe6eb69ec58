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
  /// Pads the variables that contain this process's PID, so that any other PID fits in place.
  /// Construct the object before fork().
  SystemdIds();

  /// Writes the caller's PID into the variables. Does not allocate memory, so it is safe in a
  /// forked child.
  void claim() const noexcept;

 private:
  std::vector<char*> values_;  // pointers to the values inside the environment
};

constexpr std::size_t max_pid_digits = std::numeric_limits<pid_t>::digits10 + 1;

inline bool names_this_process(const char* variable) {
  const char* const value = std::getenv(variable);
  return value != nullptr && value == std::to_string(getpid());
}

inline SystemdIds::SystemdIds() {
  // LISTEN_PIDFDID is an optional second identifier of this process. Remove it, because a daemon
  // ignores the sockets if it identifies a different process.
  if (names_this_process("LISTEN_PID")) unsetenv("LISTEN_PIDFDID");

  const std::string placeholder(max_pid_digits, '0');
  for (const char* const name : {"WATCHDOG_PID", "LISTEN_PID"}) {
    if (names_this_process(name) && setenv(name, placeholder.c_str(), 1) == 0)
      values_.push_back(std::getenv(name));
  }
}

inline void SystemdIds::claim() const noexcept {
  for (char* const value : values_)
    *std::to_chars(value, value + max_pid_digits, getpid()).ptr = '\0';
}

}  // namespace memcachedlock::cli
