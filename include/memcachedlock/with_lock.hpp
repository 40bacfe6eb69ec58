// with_lock, with_rlock, with_zlock: wrap a function so that it runs under a lock.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <concepts>
#include <optional>
#include <stop_token>
#include <string>
#include <type_traits>
#include <utility>

#include "memcachedlock/client.hpp"
#include "memcachedlock/detail/wrapped_call.hpp"
#include "memcachedlock/detail/wrong_function.hpp"
#include "memcachedlock/detail/wrong_setting.hpp"
#include "memcachedlock/dont_lock.hpp"
#include "memcachedlock/lock.hpp"
#include "memcachedlock/options.hpp"
#include "memcachedlock/rlock.hpp"
#include "memcachedlock/zlock.hpp"

namespace memcachedlock {

template <class Signature>
class LockedFunction;

/// The function object that with_lock(), with_rlock() and with_zlock() return.
///
/// It is called like the wrapped function. Several threads may call a const one at the same time if
/// the wrapped function allows that. Copies share the client. To keep one as a member of a class,
/// use LockedFunction.
template <class Runner, class KeyFn, class F>
class [[gnu::warn_unused]] Locked {
 public:
  /// Used by with_lock(), with_rlock() and with_zlock().
  Locked(Runner runner, KeyFn key_fn, F callable, std::stop_token stop = {})
      : runner_(std::forward<Runner>(runner)),
        key_fn_(std::forward<KeyFn>(key_fn)),
        callable_(std::forward<F>(callable)),
        limits_{std::move(stop)} {}

  /// Returns a function whose calls throw Cancelled if `stop` is requested before they have the
  /// lock.
  /// @code
  /// save.with_stop(token)(page);
  /// @endcode
  /// The result refers to this object. A wrapped function that has begun is not interrupted.
  [[nodiscard]] auto with_stop(std::stop_token stop) const& {
    return view(callable_, limits_.with(std::move(stop)));
  }
  /// The same for a wrapped function object that is not const.
  [[nodiscard]] auto with_stop(std::stop_token stop) & {
    return view(callable_, limits_.with(std::move(stop)));
  }
  /// The same for a temporary, which is moved into the result.
  [[nodiscard]] Locked with_stop(std::stop_token stop) && {
    limits_.stop = std::move(stop);
    return std::move(*this);
  }

  /// Returns a function whose calls throw TimedOut if the wrapped function has not begun by `time`.
  /// @code
  /// save.with_deadline(context.deadline()).with_stop(token)(page);
  /// @endcode
  /// The clock of `time` is read only here. LockOptions::max_wait still counts. Otherwise like
  /// with_stop().
  template <class Clock, class Duration>
  [[nodiscard]] auto with_deadline(const std::chrono::time_point<Clock, Duration>& time) const& {
    return view(callable_, limits_.with(time));
  }
  /// The same for a wrapped function object that is not const.
  template <class Clock, class Duration>
  [[nodiscard]] auto with_deadline(const std::chrono::time_point<Clock, Duration>& time) & {
    return view(callable_, limits_.with(time));
  }
  /// The same for a temporary, which is moved into the result.
  template <class Clock, class Duration>
  [[nodiscard]] Locked with_deadline(const std::chrono::time_point<Clock, Duration>& time) && {
    limits_ = limits_.with(time);
    return std::move(*this);
  }

  /// Calls the wrapped function only if BasicLock::try_lock() gets its lock.
  ///
  /// Returns a std::optional of the result, which is empty if the call was skipped. A reference
  /// comes as a std::reference_wrapper. For a function without a result, returns whether it has
  /// run.
  template <class... Args>
  requires detail::Wrappable<const F&, Args...>
  [[nodiscard]] auto try_call(Args&&... args) const {
    return try_run(callable_, std::forward<Args>(args)...);
  }
  /// The same for a wrapped function object that is not const.
  template <class... Args>
  requires detail::CallableOnlyWhenMutable<F, Args...>
  [[nodiscard]] auto try_call(Args&&... args) {
    return try_run(callable_, std::forward<Args>(args)...);
  }

  /// Calls the wrapped function under the lock. Throws what with_lock() describes.
  template <class... Args>
  requires detail::Wrappable<const F&, Args...>
  auto operator()(Args&&... args) const -> typename detail::ResultOf<const F&, Args...>::type {
    return run(limits_, callable_, std::forward<Args>(args)...);
  }

  /// Calls a wrapped function object that is not const, such as a mutable lambda.
  template <class... Args>
  requires detail::CallableOnlyWhenMutable<F, Args...>
  auto operator()(Args&&... args) -> typename detail::ResultOf<F&, Args...>::type {
    return run(limits_, callable_, std::forward<Args>(args)...);
  }

  template <class... Args>
  requires detail::NotCallable<F, Args...> the_wrapped_callable_does_not_take_these_arguments
  operator()(Args&&...) const = delete;
  template <class... Args>
  requires detail::NotCallable<F, Args...> && detail::LacksObject<F, Args...>
      a_member_function_needs_its_object_as_the_first_argument_or_by_bind_front
      operator()(Args&&...) const = delete;

 private:
  template <class, class, class>
  friend class Locked;
  template <class>
  friend class LockedFunction;

  template <class G>
  auto view(G& callable, detail::CallLimits&& limits) const {
    Locked<const Runner&, const KeyFn&, G&> limited(runner_, key_fn_, callable);
    limited.limits_ = std::move(limits);
    return limited;
  }

  template <class G, class... Args>
  auto try_run(G& callable, Args&&... args) const {
    using Result = typename detail::ResultOf<G&, Args...>::type;
    return detail::try_call<Result>(limits_, [&](const detail::CallLimits& limits) -> Result {
      return run(limits, callable, std::forward<Args>(args)...);
    });
  }

  template <class G, class... Args>
  auto run(const detail::CallLimits& limits, G& callable, Args&&... args) const ->
      typename detail::ResultOf<G&, Args...>::type {
    if constexpr (!detail::KeyFunction<KeyFn, Args...>)
      (void)detail::WrongKeyFunction<KeyFn, G, Args...>();
    static_assert(
        !detail::NotDoneYet<typename detail::ResultOf<G&, Args...>::type>,
        "memcachedlock: the callable returns a coroutine, an awaitable or a future, whose "
        "work would be done when the lock is released; take the lock inside it, by "
        "co_await async_lock() of memcachedlock/asio.hpp");
    if constexpr (detail::KeyFunction<KeyFn, Args...> &&
                  !detail::NotDoneYet<typename detail::ResultOf<G&, Args...>::type>) {
      // The key is read before the call can move from the arguments.
      const auto key = detail::key_of(key_fn_, args...);
      if (key) return runner_(*key, limits, callable, std::forward<Args>(args)...);
      if (limits.is_late()) limits.give_up({});
      return detail::call(callable, Lease(), std::forward<Args>(args)...);
    }
  }

  Runner runner_;
  KeyFn key_fn_;
  F callable_;
  detail::CallLimits limits_;
};

namespace detail {

template <class Runner, class KeyFn, class F>
auto locked(Runner runner, KeyFn&& key_fn, F&& callable) {
  static_assert(
      CallableThing<KeyFn>,
      "memcachedlock: the key function is not callable: give a text, or a function, a lambda or a "
      "member pointer that returns the key");
  static_assert(CallableThing<F> || Text<F>,
                "memcachedlock: what is to be wrapped is not callable: give a function, a function "
                "object or a member pointer");
  static_assert(!IsPlainText<F>,
                "memcachedlock: the arguments are swapped: give the key first, and then the "
                "function to wrap");
  return Locked<Runner, std::decay_t<KeyFn>, std::decay_t<F>>(
      std::move(runner), std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}

template <class Runner, FixedKey KeyFn, class F>
auto locked(Runner runner, KeyFn&& key, F&& callable) {
  auto own = detail::to_key(std::forward<KeyFn>(key));
  return detail::locked(std::move(runner), Always<decltype(own)>{std::move(own)},
                        std::forward<F>(callable));
}

}  // namespace detail

/// Wraps a function so that each call runs under the Lock of its key.
/// @code
/// const auto save = memcachedlock::with_lock(
///     [](const Page& page) { return page.path; },  // the key
///     [](Page& page) { write(page); });
/// save(page);
/// @endcode
/// The lock is released when the function returns or throws. The function can take a `const Lease&`
/// before its other parameters, also if it is a member function. Its work must be done when it
/// returns, so a coroutine or a function that returns a future does not compile. A task or a
/// deferred operation of Asio gets a warning.
///
/// Without a client, calls use that of set_default_client(), or else
/// MemcachedClient::from_environment(). They throw what `callable` and BasicLock::lock() throw, and
/// the errors below.
/// @param key_fn Returns the key for the arguments of a call. To run the call without a lock, it
///   returns std::nullopt or throws DontLock. To lock several keys, it returns a range of them.
///   If all calls have the same key, give that key in place of a function. It is copied. An
///   object of a `final` class must be converted to a std::string first.
/// @param callable The function to wrap.
/// @param timeout LockOptions::timeout: length of the lease.
/// @param interval LockOptions::interval.
/// @throws InvalidKey if the key is empty.
/// @throws InvalidOption if an option is out of its range.
/// @throws InvalidServers if there is no client and `MEMCACHEDLOCK_SERVERS` is malformed.
/// @throws LeaseLost if the lock was lost during the call. The function has run to its end.
template <detail::NotAClient KeyFn, class F>
[[nodiscard]] auto with_lock(KeyFn&& key_fn, F&& callable,
                             std::chrono::milliseconds timeout = detail::default_timeout,
                             std::chrono::milliseconds interval = detail::default_interval) {
  return detail::locked(detail::RunHeld<Lock>{detail::ClientSource(std::nullopt),
                                              detail::with_times<LockOptions>(timeout, interval)},
                        std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}
/// Wraps a function like with_lock(), with all options.
///
/// `Options` is a parameter so that `{5s}` still means the timeout alone, and is not ambiguous.
template <detail::NotAClient KeyFn, class F, std::convertible_to<LockOptions> Options = LockOptions>
[[nodiscard]] auto with_lock(KeyFn&& key_fn, F&& callable, Options options) {
  return detail::locked(
      detail::RunHeld<Lock>{detail::ClientSource(std::nullopt), std::move(options)},
      std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}
/// Wraps a function like with_lock(), with a client.
template <class KeyFn, class F>
[[nodiscard]] auto with_lock(const MemcachedClient& client, KeyFn&& key_fn, F&& callable,
                             std::chrono::milliseconds timeout = detail::default_timeout,
                             std::chrono::milliseconds interval = detail::default_interval) {
  return detail::locked(detail::RunHeld<Lock>{detail::ClientSource(client),
                                              detail::with_times<LockOptions>(timeout, interval)},
                        std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}
/// Wraps a function like with_lock(), with a client and all options.
template <class KeyFn, class F>
[[nodiscard]] auto with_lock(const MemcachedClient& client, KeyFn&& key_fn, F&& callable,
                             LockOptions options) {
  return detail::locked(detail::RunHeld<Lock>{detail::ClientSource(client), std::move(options)},
                        std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}

/// Wraps a function so that each call runs under the RLock of its key.
///
/// Use it for functions that call each other, or themselves, under one key. Otherwise like
/// with_lock().
template <detail::NotAClient KeyFn, class F>
[[nodiscard]] auto with_rlock(KeyFn&& key_fn, F&& callable,
                              std::chrono::milliseconds timeout = detail::default_timeout,
                              std::chrono::milliseconds interval = detail::default_interval) {
  return detail::locked(detail::RunHeld<RLock>{detail::ClientSource(std::nullopt),
                                               detail::with_times<LockOptions>(timeout, interval)},
                        std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}
/// Wraps a function like with_rlock(), with all options.
template <detail::NotAClient KeyFn, class F, std::convertible_to<LockOptions> Options = LockOptions>
[[nodiscard]] auto with_rlock(KeyFn&& key_fn, F&& callable, Options options) {
  return detail::locked(
      detail::RunHeld<RLock>{detail::ClientSource(std::nullopt), std::move(options)},
      std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}
/// Wraps a function like with_rlock(), with a client.
template <class KeyFn, class F>
[[nodiscard]] auto with_rlock(const MemcachedClient& client, KeyFn&& key_fn, F&& callable,
                              std::chrono::milliseconds timeout = detail::default_timeout,
                              std::chrono::milliseconds interval = detail::default_interval) {
  return detail::locked(detail::RunHeld<RLock>{detail::ClientSource(client),
                                               detail::with_times<LockOptions>(timeout, interval)},
                        std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}
/// Wraps a function like with_rlock(), with a client and all options.
template <class KeyFn, class F>
[[nodiscard]] auto with_rlock(const MemcachedClient& client, KeyFn&& key_fn, F&& callable,
                              LockOptions options) {
  return detail::locked(detail::RunHeld<RLock>{detail::ClientSource(client), std::move(options)},
                        std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}

/// Wraps a function so that each call runs under the ZLock of its key.
///
/// Use it for writers in front of a store that reports conflicts, such as a database with
/// optimistic transactions. If the function throws one of `ConflictErrors`, or returns a
/// ConflictResult, it runs again under the lock, up to ZLockOptions::max_attempts times. If
/// memcached can't be used, it runs without the lock. A client without an observer says so on
/// standard error, once in each process. A writer that dies stops the others only briefly: see
/// ZLockOptions::first_lease.
///
/// If the function can move from an argument, it gets a copy in each run but the last. It runs only
/// once if such an argument can't be copied, or if the call has no key. The call does not throw
/// LeaseLost, because the store protects its data. A LeaseLost from fence() is passed on, without a
/// retry. Otherwise like with_lock().
template <class... ConflictErrors, detail::NotAClient KeyFn, class F>
[[nodiscard]] auto with_zlock(KeyFn&& key_fn, F&& callable,
                              std::chrono::milliseconds timeout = detail::default_timeout,
                              std::chrono::milliseconds interval = detail::default_interval) {
  return detail::locked(
      detail::RunZLocked<ConflictErrors...>{detail::ClientSource(std::nullopt),
                                            detail::with_times<ZLockOptions>(timeout, interval)},
      std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}
/// Wraps a function like with_zlock(), with all options.
template <class... ConflictErrors, detail::NotAClient KeyFn, class F,
          std::convertible_to<ZLockOptions> Options = ZLockOptions>
[[nodiscard]] auto with_zlock(KeyFn&& key_fn, F&& callable, Options options) {
  return detail::locked(
      detail::RunZLocked<ConflictErrors...>{detail::ClientSource(std::nullopt), std::move(options)},
      std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}
/// Wraps a function like with_zlock(), with a client.
template <class... ConflictErrors, class KeyFn, class F>
[[nodiscard]] auto with_zlock(const MemcachedClient& client, KeyFn&& key_fn, F&& callable,
                              std::chrono::milliseconds timeout = detail::default_timeout,
                              std::chrono::milliseconds interval = detail::default_interval) {
  return detail::locked(
      detail::RunZLocked<ConflictErrors...>{detail::ClientSource(client),
                                            detail::with_times<ZLockOptions>(timeout, interval)},
      std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}
/// Wraps a function like with_zlock(), with a client and all options.
template <class... ConflictErrors, class KeyFn, class F>
[[nodiscard]] auto with_zlock(const MemcachedClient& client, KeyFn&& key_fn, F&& callable,
                              ZLockOptions options) {
  return detail::locked(
      detail::RunZLocked<ConflictErrors...>{detail::ClientSource(client), std::move(options)},
      std::forward<KeyFn>(key_fn), std::forward<F>(callable));
}

/// @cond
// Each of these explains a common mistake in one line, in place of a list of all overloads.
template <class... Args>
requires detail::HasWrongSetting<LockOptions, Args...>
auto with_lock(Args&&... /*args*/) { return detail::WrongSetting<LockOptions, Args...>(); }
template <class... Args>
requires detail::HasWrongSetting<LockOptions, Args...>
auto with_rlock(Args&&... /*args*/) { return detail::WrongSetting<LockOptions, Args...>(); }
template <class... ConflictErrors, class... Args>
requires detail::HasWrongSetting<ZLockOptions, Args...>
auto with_zlock(Args&&... /*args*/) { return detail::WrongSetting<ZLockOptions, Args...>(); }

// These take their arguments by conversions, so they are chosen only if no other overload fits.
max_attempts_and_the_other_options_of_a_ZLock_need_with_zlock with_lock(
    detail::Anything, detail::Anything, const ZLockOptions&) = delete;
max_attempts_and_the_other_options_of_a_ZLock_need_with_zlock with_lock(
    detail::Anything, detail::Anything, detail::Anything, const ZLockOptions&) = delete;
max_attempts_and_the_other_options_of_a_ZLock_need_with_zlock with_rlock(
    detail::Anything, detail::Anything, const ZLockOptions&) = delete;
max_attempts_and_the_other_options_of_a_ZLock_need_with_zlock with_rlock(
    detail::Anything, detail::Anything, detail::Anything, const ZLockOptions&) = delete;
template <class... None>
wrong_options_or_an_overloaded_function_that_needs_a_lambda with_lock(...) = delete;
template <class... None>
wrong_options_or_an_overloaded_function_that_needs_a_lambda with_rlock(...) = delete;
template <class... ConflictErrors>
wrong_options_or_an_overloaded_function_that_needs_a_lambda with_zlock(...) = delete;
/// @endcond

}  // namespace memcachedlock
