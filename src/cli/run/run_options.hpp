// Options of `memcachedlock run`.
#pragma once

#include <algorithm>
#include <optional>
#include <string>
#include <vector>

#include "cli/options.hpp"

namespace memcachedlock::cli {

/// What happens to the command if the lock is lost: SIGTERM and then SIGKILL after the grace time,
/// SIGKILL at once, or nothing.
enum class OnLost { terminate, kill, ignore };

/// Whether signals are passed on to the command's process group, or to the command alone.
enum class KillMode { control_group, mixed };

struct RunOptions {
  std::vector<std::string> keys;
  std::vector<std::string> command;
  std::optional<milliseconds> wait;   ///< limit of the wait; not set: none; 0: no wait
  std::optional<milliseconds> lease;  ///< not set: see lease_length()
  milliseconds max_hold{0};           ///< LockOptions::max_hold
  bool shared = false;
  int slots = 1;
  bool majority = false;
  milliseconds at_least{0};
  bool even_if_failed = false;  ///< `at_least` applies to a failed command too
  bool strict = false;          ///< RestartGuard::strict
  bool in_place = false;        ///< --no-fork: the command replaces this process
  bool verbose = false;
  OnLost on_lost = OnLost::terminate;
  KillMode kill_mode = KillMode::control_group;
  milliseconds grace{10'000};
  int conflict_status = 1;
  std::string note;  ///< LockOptions::note

  /// Returns the length of the lease. By default that is 30 s, or `at_least` if that is longer, but
  /// not more than `max_hold`.
  [[nodiscard]] milliseconds lease_length() const {
    if (lease) return *lease;
    const milliseconds usual = std::max(milliseconds(30'000), at_least);
    return max_hold.count() > 0 ? std::min(usual, max_hold) : usual;
  }
};

}  // namespace memcachedlock::cli
