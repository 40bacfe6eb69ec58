// The implementation that Lock, RLock, ZLock, LockSet and MajorityLock share.
#pragma once

#include <chrono>
#include <memory>
#include <optional>
#include <stop_token>
#include <string_view>

#include "../acquire/operation.hpp"
#include "../lease/release_operation.hpp"
#include "hold_table.hpp"
#include "lock_hold.hpp"
#include "memcachedlock/detail/calls/call_limits.hpp"

namespace memcachedlock::detail {

/// The keys of a lock object, and its holds (one for each successful acquire that has not been
/// released). The public operations are documented in LockBase.
///
/// Thread-safe, except for moves and the destructor.
class LockCore {
 public:
  /// The wait timeout, or nullopt to wait indefinitely.
  using WaitTimeout = std::optional<std::chrono::nanoseconds>;
  /// Whether an acquire uses LockOptions::mode or forces shared mode.
  enum class AccessMode { as_configured, shared };

  explicit LockCore(std::shared_ptr<const LockKeys> keys) noexcept : keys_(std::move(keys)) {}
  ~LockCore() { release_all(); }
  LockCore(const LockCore&) = delete;
  LockCore& operator=(const LockCore&) = delete;

  /// Releases all holds, then takes over the keys and holds of `other`.
  void move_all_holds_from(LockCore& other) noexcept;

  [[nodiscard]] const std::shared_ptr<const LockKeys>& keys() const noexcept { return keys_; }
  [[nodiscard]] HoldTable& holds() const noexcept { return holds_; }

  void lock(AccessMode access, const std::stop_token& stop);
  [[nodiscard]] bool try_lock(AccessMode access, WaitTimeout limit, const std::stop_token& stop);
  // These three implement the functions of the same names that the wrappers call.
  [[nodiscard]] bool lock_for_call(const CallLimits& call);
  [[nodiscard]] bool lock_within(WaitTimeout limit, const CallLimits& call);
  [[nodiscard]] bool try_lock_before_wait(const CallLimits& call);

  [[nodiscard]] Release release();
  void unlock() noexcept;
  void reserve(std::chrono::milliseconds time);
  void waive_at_least() noexcept;
  [[nodiscard]] bool extend();

  /// Removes the most recent hold that `thread` may release, and returns its leases. Throws
  /// std::system_error if there is no such hold.
  [[nodiscard]] DetachedHold leave(const ThreadToken& thread, ReleaseMode release_mode);
  /// Returns the leases of the most recent hold that `thread` may release. An element is null if a
  /// fail-open acquire continued without that key. Throws std::system_error if there is no such
  /// hold.
  [[nodiscard]] SmallArray<std::shared_ptr<KeyLease>> leases(const ThreadToken& thread) const;

  [[nodiscard]] bool owns_lock() const;
  /// Returns the lease of the calling thread's hold. Without one, returns an UnheldLease.
  [[nodiscard]] std::shared_ptr<LeaseView> lease() const;
  /// Returns the first key together with its server: the server that has the lock if it is held,
  /// and otherwise the one that an acquire would contact.
  [[nodiscard]] RoutedLock routed_lock() const noexcept;
  void notify(EventKind kind, int attempt, std::string_view detail) const noexcept;

 private:
  /// Releases the holds of all threads.
  void release_all() noexcept;

  enum class OnOverload { throw_error, fail_as_if_contended };
  /// Returns nullopt on success, and otherwise the lock that could not be acquired.
  [[nodiscard]] std::optional<RoutedLock> acquire(
      AccessMode access, WaitTimeout limit, const CallLimits& call, OnOverload on_overload,
      ContentionReport report = ContentionReport::by_this_acquire);
  /// Returns the keys in the requested mode. Throws InvalidOption for shared access to a lock with
  /// several slots.
  [[nodiscard]] std::shared_ptr<const LockKeys> keys_in_mode(AccessMode access) const;

  std::shared_ptr<const LockKeys> keys_;
  mutable HoldTable holds_;
};

}  // namespace memcachedlock::detail
