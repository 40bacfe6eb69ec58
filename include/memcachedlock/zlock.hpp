// ZLock: a lock for writers in front of a store that reports conflicts.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <cstddef>
#include <functional>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <thread>
#include <type_traits>
#include <utility>

#include "memcachedlock/deferred_release.hpp"
#include "memcachedlock/deferred_waits.hpp"
#include "memcachedlock/detail/calls/zlock_run.hpp"
#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/lock.hpp"
#include "memcachedlock/zlock_options.hpp"

namespace memcachedlock {

/// A lock for writers in front of a store with optimistic transactions.
///
/// The writers of an object get the lock one after the other, so their transactions seldom
/// conflict. The store still protects its data: if memcached can't be used, or the lock was lost,
/// writers continue without it. Like an RLock, it can be entered again by its owner. If the owner
/// enters it again after the lease was lost, it keeps the old fencing token, so that fence() can
/// refuse late writes.
///
/// Threads that take such locks in opposite orders don't deadlock. After 100 ms, at least one of
/// them continues without the lock that it waits for. That needs OnUnavailable::proceed, and waits
/// without a time limit. The manual's page of limits has further conditions.
///
/// with_zlock() wraps a function under such a lock. Use the class for code that needs a lock
/// object.
/// @tparam ConflictErrors The exceptions by which the store reports a conflict, such as
///   PostgresConflict. See also ConflictIf and ConflictResult.
template <class... ConflictErrors>
class MEMCACHEDLOCK_WARN_UNUSED ZLock : public BasicLock {
  static_assert(sizeof...(ConflictErrors) > 0,
                "memcachedlock: name the exceptions that mean a conflict: ZLock<ConflictError>");

 public:
  /// Makes a free lock. Makes no request.
  /// @throws InvalidKey if `key` is empty.
  /// @throws InvalidOption if an option is out of its range.
  [[nodiscard]] ZLock(const MemcachedClient& client, std::string_view key,
                      ZLockOptions options = {})
      : ZLock(client, key, std::move(options), detail::LeaseIs::visible) {}
  /// @cond
  ZLock(const MemcachedClient& client, std::string_view key, ZLockOptions&& options,
        detail::LeaseIs lease)
      : BasicLock(client, key, options.lock_options(), LockType::zlock,
                  detail::first_lease_of(options, lease)),
        options_(std::make_shared<const ZLockOptions>(std::move(options))) {
    detail::check_zlock_options(*options_);
  }
  /// @endcond
  /// Deleted, because a null pointer is no key.
  ZLock(const MemcachedClient&, std::nullptr_t, ZLockOptions = {}) = delete;
  /// Deleted, because two literals in braces are no key.
  ZLock(const MemcachedClient&, detail::TwoLiterals, ZLockOptions = {}) = delete;
  /// Takes over the holds of `other`, which is free afterwards and can be used again.
  ZLock(ZLock&& other) noexcept
      : BasicLock(std::move(other)), options_(other.options_) {}  // NOLINT(*-move*)
  /// Releases the holds of this object, and takes over those of `other`.
  ZLock& operator=(ZLock&& other) noexcept {
    options_ = other.options_;
    BasicLock::operator=(std::move(other));
    return *this;
  }
  ~ZLock() = default;

  /// Releases the lock, but reserves it for its owner for a time.
  ///
  /// Other owners can get it after ZLockOptions::reservation. Use it if a transaction has
  /// conflicted and will begin again.
  /// @throws std::system_error if the thread does not hold the lock.
  void reserve() { BasicLock::reserve(options_->reservation); }

  /// Returns an object that releases the lock later: for a commit or abort hook.
  ///
  /// This object is free afterwards for the calling thread.
  [[nodiscard]] DeferredRelease defer_release() {
    return DeferredRelease(ZLock(*this, detail::OwnHolds()));
  }
  /// Another name of defer_release(), for existing programs.
  [[nodiscard]] DeferredRelease hand_over() { return defer_release(); }

  /// Runs `body` under the lock and returns its result. After a conflict it can run again.
  ///
  /// The lock must be free before, and is free afterwards. With Transaction::inside, `body` runs
  /// again after a conflict, up to ZLockOptions::max_attempts times. The lock stays held meanwhile.
  ///
  /// With Transaction::outside it runs once. If the lock comes only after a wait, `body` does not
  /// run, because the caller's transaction is out of date then. Instead the lock is reserved, and
  /// the first of `ConflictErrors` is thrown.
  ///
  /// Other exceptions of `body` and those of lock() leave the function, and so does the last
  /// conflict.
  /// @param body Called as `body(lease, last)`. `last` is true if it will not run again.
  /// @param stop Ends a wait for the lock with Cancelled.
  template <class Body>
  auto run(Body&& body, const std::stop_token& stop = {})
      -> std::invoke_result_t<Body&, const Lease&, bool> {
    using Result = std::invoke_result_t<Body&, const Lease&, bool>;
    return detail::ZLockRun<ZLock, ConflictErrors...>(*this, {stop}).template run<Result>(body, [] {
      return detail::Repetition::possible;
    });
  }
  /// The same for a `body` that takes only the lease, or nothing, as with_zlock() allows.
  template <class Body>
  requires detail::TakesAtMostALease<Body&>
  decltype(auto) run(Body&& body, const std::stop_token& stop = {}) {
    return run(
        [&](const Lease& lease, bool) -> decltype(auto) { return detail::call(body, lease); },
        stop);
  }

 private:
  friend class detail::ZLockRun<ZLock, ConflictErrors...>;

  ZLock(ZLock& whole, detail::OwnHolds part) : BasicLock(whole, part), options_(whole.options_) {}

  std::shared_ptr<const ZLockOptions> options_;
};

}  // namespace memcachedlock
