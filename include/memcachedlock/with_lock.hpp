// with_lock, with_rlock, with_zlock: wrap a function so that it runs under a lock.
//
// Each returns a Locked (locked.hpp), which keeps three things: the key function, the function, and
// a runner that knows the client and the options. No request is made until that object is called.
// detail/wrappers/wrapped_call.hpp has what a call does.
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
#include "memcachedlock/detail/wrappers/wrapped_call.hpp"
#include "memcachedlock/detail/wrappers/wrapper_arguments.hpp"
#include "memcachedlock/detail/wrappers/wrong_function.hpp"
#include "memcachedlock/detail/wrappers/wrong_setting.hpp"
#include "memcachedlock/detail/wrappers/zlocked_call.hpp"
#include "memcachedlock/dont_lock.hpp"
#include "memcachedlock/lock.hpp"
#include "memcachedlock/locked.hpp"
#include "memcachedlock/options.hpp"
#include "memcachedlock/rlock.hpp"
#include "memcachedlock/zlock.hpp"

namespace memcachedlock {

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
/// `key_fn` may return a view of a reference parameter, but not through `std::bind` or
/// `std::mem_fn`, which destroy a converted argument too early. `callable` must not return a view
/// of an argument that had to be converted. Under with_zlock() it must not return a view of an
/// rvalue either, because it may get a copy of that, which ends with the attempt.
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
/// standard error. A writer that dies stops the others only briefly: see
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
// `...` fits worst of all parameters. NOLINTBEGIN(*-avoid-variadic-functions)
template <class... None>
wrong_options_or_an_overloaded_function_that_needs_a_lambda with_lock(...) = delete;
template <class... None>
wrong_options_or_an_overloaded_function_that_needs_a_lambda with_rlock(...) = delete;
template <class... ConflictErrors>
wrong_options_or_an_overloaded_function_that_needs_a_lambda with_zlock(...) = delete;
// NOLINTEND(*-avoid-variadic-functions)
/// @endcond

}  // namespace memcachedlock
