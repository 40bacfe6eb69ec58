// Runs an action after a function has returned, but before its result reaches the caller.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <type_traits>

#include "memcachedlock/detail/scope_exit.hpp"

namespace memcachedlock::detail {

/// Calls `call()`, then `finish()`, and returns the result of `call()`. If `call()` throws,
/// `finish()` is not called.
template <class Call, class Finish>
auto call_then(Call&& call, Finish&& finish) -> std::invoke_result_t<Call&> {
  using Result = std::invoke_result_t<Call&>;
  if constexpr (std::is_void_v<Result>) {
    call();
    finish();
  } else if constexpr (!std::is_reference_v<Result> && !std::is_convertible_v<Result, Result>) {
    // The result is not implicitly movable, so it cannot be kept in a local variable. It must be
    // constructed directly in the caller's storage, and a scope guard runs `finish()`.
    ScopeExit finish_guard(finish);
    try {
      return call();
    } catch (...) {
      // `finish()` must not run if `call()` throws. The guard's destructor cannot check that with
      // std::uncaught_exceptions(), which does not count the stack unwinding of pthread_exit(), so
      // the guard is dismissed here.
      finish_guard.dismiss();
      throw;
    }
  } else {
    decltype(auto) result = call();
    finish();
    if constexpr (std::is_reference_v<Result>) {
      return static_cast<Result>(result);
    } else {
      return result;
    }
  }
}

}  // namespace memcachedlock::detail
