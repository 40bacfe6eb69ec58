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

/// The variables by which systemd names the process for which its watchdog and its sockets are. A
/// daemon ignores both unless it finds its own process id there.
class SystemdIds {
 public:
  /// Makes room for any process id in the variables that name this process. Call it before fork().
  SystemdIds();

  /// Writes the id of the calling process into them. Allocates no memory, so a forked child may
  /// call it.
  void claim() const noexcept;

 private:
  std::vector<char*> values_;  // in the environment
};

constexpr std::size_t digits_of_any_pid = std::numeric_limits<pid_t>::digits10 + 1;

inline bool names_this_process(const char* variable) {
  const char* const value = std::getenv(variable);
  return value != nullptr && value == std::to_string(getpid());
}

inline SystemdIds::SystemdIds() {
  // A daemon finds no sockets if this optional second id is that of another process.
  if (names_this_process("LISTEN_PID")) unsetenv("LISTEN_PIDFDID");

  const std::string room(digits_of_any_pid, '0');
  for (const char* const name : {"WATCHDOG_PID", "LISTEN_PID"}) {
    if (names_this_process(name) && setenv(name, room.c_str(), 1) == 0)
      values_.push_back(std::getenv(name));
  }
}

inline void SystemdIds::claim() const noexcept {
  for (char* const value : values_)
    *std::to_chars(value, value + digits_of_any_pid, getpid()).ptr = '\0';
}

}  // namespace memcachedlock::cli
