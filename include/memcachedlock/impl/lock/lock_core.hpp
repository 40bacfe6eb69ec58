// The one lock object behind Lock, RLock, ZLock, LockSet and MajorityLock.
#pragma once

#include <chrono>
#include <memory>
#include <optional>
#include <stop_token>
#include <string_view>

#include "../lease/release_operation.hpp"
#include "hold_table.hpp"
#include "lock_hold.hpp"

namespace memcachedlock::detail {

/// Keys, and the levels that threads and event loops hold of them. BasicLock describes the members.
///
/// Thread safe, except for moves and the destructor.
class LockCore {
 public:
  /// The longest wait; nothing if there is no limit.
  using Limit = std::optional<std::chrono::nanoseconds>;
  /// The mode of an acquire: that of LockOptions::mode, or shared in any case.
  enum class Access { as_configured, shared };

  explicit LockCore(std::shared_ptr<const LockKeys> keys) noexcept : keys_(std::move(keys)) {}
  ~LockCore() { release_all(); }
  LockCore(const LockCore&) = delete;
  LockCore& operator=(const LockCore&) = delete;

  /// Releases all levels, and takes over the keys and levels of `other`.
  void take_all(LockCore& other) noexcept;

  [[nodiscard]] const std::shared_ptr<const LockKeys>& keys() const noexcept { return keys_; }
  [[nodiscard]] HoldTable& holds() const noexcept { return holds_; }

  void lock(Access access, const std::stop_token& stop);
  [[nodiscard]] bool try_lock(Access access, Limit limit, const std::stop_token& stop);
  /// Like try_lock(), but throws Overloaded as lock() does.
  [[nodiscard]] bool lock_within(Limit limit, const std::stop_token& stop);

  [[nodiscard]] Release release();
  void unlock() noexcept;
  /// Releases what all threads hold.
  void release_all() noexcept;
  void reserve(std::chrono::milliseconds time);
  void waive_at_least() noexcept;
  [[nodiscard]] bool extend();

  /// Leaves the latest level that `thread` may release. Throws std::system_error if there is none.
  [[nodiscard]] DetachedHold leave(const ThreadToken& thread, ReleaseMode intent);
  /// Returns the leases of that level, with null for keys that run without the lock. Throws as
  /// above.
  [[nodiscard]] SmallArray<std::shared_ptr<KeyLease>> leases(const ThreadToken& thread) const;

  [[nodiscard]] bool owns_lock() const;
  /// Returns null if there is no level.
  [[nodiscard]] std::shared_ptr<LeaseView> lease() const;
  /// Returns the first key at the server where it is held or, if it is not held, will be acquired.
  [[nodiscard]] RoutedLock routed_lock() const noexcept;
  void notify(EventKind kind, int attempt, std::string_view detail) const noexcept;

 private:
  enum class OnRefusal { raise, report_busy };
  /// Returns the lock that was not free; nothing if all keys are held.
  [[nodiscard]] std::optional<RoutedLock> acquire(Access access, Limit limit,
                                                  const std::stop_token& stop,
                                                  OnRefusal on_refusal);
  /// Throws InvalidOption if a lock with slots is to be shared.
  [[nodiscard]] std::shared_ptr<const LockKeys> keys_for(Access access) const;

  std::shared_ptr<const LockKeys> keys_;
  mutable HoldTable holds_;
};

}  // namespace memcachedlock::detail
