// Passes systemd's watchdog and sockets on to the command.
#pragma once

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

}  // namespace memcachedlock::cli
