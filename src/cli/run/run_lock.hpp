// The lock under which a command runs: one key, or several keys that are held together.
#pragma once

#include <sys/types.h>

#include <string>
#include <vector>

#include "cli/run/run_options.hpp"
#include "cli/run/wake.hpp"
#include "memcachedlock/inspect.hpp"
#include "memcachedlock/lock_set.hpp"

namespace memcachedlock::cli {

struct RunLock {
  RunLock(const CommonOptions& common, const RunOptions& its_options);

  /// Returns the state in memcached of each key that is not free.
  [[nodiscard]] std::vector<LockStatus> inspect_keys() const;
  /// Whether a message is about at least one of the keys, or about all of them.
  enum class KeySelection { any_key, all_keys };
  /// Names the lock in a message.
  [[nodiscard]] std::string name(KeySelection about = KeySelection::any_key) const;
  /// Returns the fencing tokens, separated by spaces, in the order in which the keys were given. A
  /// majority lock has one for each of its servers.
  [[nodiscard]] std::string tokens() const;
  /// Lets the release free the keys, in spite of --at-least.
  void waive_at_least();
  /// Releases the lock, and warns if it was lost or can't be released. Returns whether it was lost,
  /// now or earlier (`was_lost`).
  bool release(bool was_lost);
  /// Frees the keys that a killed process still holds. `killed` is what all acquisition ids of that
  /// process begin with.
  void release_keys_of_killed(const std::string& killed) const;

  const RunOptions& options;
  const std::string scope;
  const MemcachedClient client;
  LockSet set;
  /// Whether the keys are to stay locked beyond their lease. The library's exit handler may then
  /// have to wait for memcached.
  bool reserves = options.at_least > options.lease_length();
};

enum class LockOutcome { acquired, timed_out, interrupted };

/// Acquires the lock, and waits for it as long as the options allow. `signal` receives the signal
/// that has interrupted the wait. Throws what LockSet::lock() throws. Throws UsageError if this
/// process would wait for itself without a limit.
LockOutcome acquire(RunLock& lock, const EventSources& from, int& signal);

}  // namespace memcachedlock::cli
