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
  RunLock(const CommonOptions& common, const RunOptions& run_options);

  /// Returns the status in memcached of each key that is currently locked.
  [[nodiscard]] std::vector<LockStatus> inspect_keys() const;
  /// Whether a message is about at least one of the keys, or about all of them.
  enum class KeySelection { any_key, all_keys };
  /// Returns a description of the lock for use in messages.
  [[nodiscard]] std::string name(KeySelection selection = KeySelection::any_key) const;
  /// Returns the fencing tokens, separated by spaces, in the order in which the keys were given. A
  /// majority lock has one for each of its servers, and best-effort mode has none.
  [[nodiscard]] std::string tokens() const;
  /// Returns the causes of lock loss that best-effort mode adds, for use in messages.
  [[nodiscard]] std::string loss_hint() const {
    return client.options().best_effort ? " (check for an eviction, restart or clock skew)" : "";
  }
  /// Cancels --at-least, so that release() frees the keys immediately.
  void waive_at_least();
  /// Releases the lock, and warns if it was lost or cannot be released. Returns true if the release
  /// finds that the lock was lost, or if the caller already knew that (`was_lost`).
  bool release(bool was_lost);
  /// Releases the keys that a killed process still holds. `acquisition_id_prefix` is the common
  /// prefix of that process's acquisition IDs.
  void release_keys_of_killed_process(const std::string& acquisition_id_prefix) const;

  const RunOptions& options;
  const std::string scope;
  const MemcachedClient client;
  LockSet lock_set;
  /// Whether --at-least keeps the keys locked for longer than the lease. If so, exiting may be
  /// slow, because the library's atexit handler waits until memcached has stored the reservation
  /// that keeps them locked.
  bool keeps_keys_beyond_lease = options.at_least > options.lease_length();
};

enum class LockOutcome { acquired, timed_out, interrupted };

/// Acquires the lock, waiting as long as the options allow. If a signal interrupts the wait, its
/// number is stored in `interrupting_signal`. Propagates the exceptions of LockSet::lock(), and
/// throws UsageError if a wait without a timeout would deadlock with an enclosing `run`.
LockOutcome acquire(RunLock& lock, const EventSources& sources, int& interrupting_signal);

}  // namespace memcachedlock::cli
