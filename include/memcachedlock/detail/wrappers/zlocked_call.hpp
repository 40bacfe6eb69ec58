// How with_zlock() creates the lock for one call, and passes the arguments to each attempt.
//
// Locked::run() has already obtained the key from the key function. ZLockedCallRunner creates a
// lock object for this call alone, and leaves the attempts to ZLockRun
// (detail/calls/zlock_run.hpp).
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <concepts>
#include <memory>
#include <string>
#include <type_traits>
#include <utility>
#include <vector>

#include "memcachedlock/detail/calls/call.hpp"
#include "memcachedlock/detail/calls/call_limits.hpp"
#include "memcachedlock/detail/calls/repeated_call.hpp"
#include "memcachedlock/detail/wrappers/client_source.hpp"
#include "memcachedlock/lock_set.hpp"
#include "memcachedlock/zlock.hpp"

namespace memcachedlock::detail {

/// A LockSet with the members of a ZLock that ZLockRun needs.
template <class... ConflictErrors>
class ZLockSet : public LockSet {
 public:
  ZLockSet(const MemcachedClient& client, std::vector<std::string> keys, ZLockOptions&& options,
           Exposure exposure)
      : LockSet(client, std::move(keys), options.lock_options(), LockType::zlock,
                first_lease_of(options, exposure)),
        options_(std::make_shared<const ZLockOptions>(std::move(options))) {
    check_zlock_options(*options_);
  }
  void reserve() { LockSet::reserve(options_->reservation); }
  [[nodiscard]] DeferredRelease defer_release() { return DeferredRelease(std::move(*this)); }

 private:
  friend class ZLockRun<ZLockSet, ConflictErrors...>;
  std::shared_ptr<const ZLockOptions> options_;
};

/// Creates the lock for one call of a with_zlock() wrapper, and runs the call's attempts under it.
template <class... ConflictErrors>
struct ZLockedCallRunner {
  ClientSource client;
  ZLockOptions options;

  /// `Keys` is a std::string or a vector of them.
  template <class Result, class Keys, class F, class... Args>
  Result run(const Keys& keys, const CallLimits& limits, F& callable, Args&&... args) const {
    using AnyLock = std::conditional_t<std::same_as<Keys, std::string>, ZLock<ConflictErrors...>,
                                       ZLockSet<ConflictErrors...>>;

    // The lock may start with a short lease that is extended later, but only if the function takes
    // no Lease parameter and so cannot notice the shorter lease. See first_lease_of().
    constexpr Exposure exposure = TakesLease<F&, Args...> ? Exposure::exposed : Exposure::unexposed;
    AnyLock lock(client.current(), keys, ZLockOptions(options), exposure);

    // Only the last attempt may move from the arguments.
    const auto body =
        [&](const Lease& lease,
            [[maybe_unused]] bool is_last_attempt) -> typename ResultOf<F&, Args...>::type {
      if constexpr (RetryableWithArguments<F, Args...>) {
        if (!is_last_attempt)
          return detail::
              with_zlock_copies_this_argument_unless_a_plain_function_or_lambda_takes_it_by_const_reference<
                  F, Args...>(callable, lease, args...);
      }
      return detail::call(callable, lease, std::forward<Args>(args)...);
    };
    const auto check_arguments = [&] { return detail::repetition_of<F, Args...>(args...); };

    return ZLockRun<AnyLock, ConflictErrors...>(lock, limits)
        .template run<Result>(body, check_arguments);
  }
};

/// Used if with_zlock() is given no conflict type. It exists so that the compile error mentions
/// with_zlock(), which the application called, instead of ZLock.
template <>
struct ZLockedCallRunner<> {
  ClientSource client;
  ZLockOptions options;

  template <class Result, class Keys, class F, class... Args>
  Result run(const Keys& /*keys*/, const CallLimits& /*limits*/, F& callable,
             Args&&... args) const {
    static_assert(std::is_void_v<Keys>,
                  "memcachedlock: name the exceptions that mean a conflict: "
                  "with_zlock<ConflictError>(key_fn, function)");
    return static_cast<Result>(detail::call(callable, Lease(), std::forward<Args>(args)...));
  }
};

}  // namespace memcachedlock::detail
