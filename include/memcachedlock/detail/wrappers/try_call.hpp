// Implements a wrapper's try_call(), which skips the function if the lock is held.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <functional>
#include <optional>
#include <type_traits>
#include <utility>

#include "memcachedlock/detail/calls/call_limits.hpp"

namespace memcachedlock::detail {

/// What try_call() returns for a function with this result.
template <class Result>
struct TryCallResult : std::type_identity<std::optional<std::remove_cvref_t<Result>>> {};
template <class Result>
struct TryCallResult<Result&> : std::type_identity<std::optional<std::reference_wrapper<Result>>> {
};
template <>
struct TryCallResult<void> : std::type_identity<bool> {};

/// Runs `call(limits)` without waiting for the lock. Returns nullopt (or false for a void function)
/// if another owner holds the lock.
template <class Result, class Call>
typename TryCallResult<Result>::type try_call(CallLimits limits, const Call& call) {
  using OptionalResult = typename TryCallResult<Result>::type;
  limits.skip_if_held = true;
  try {
    if constexpr (std::is_void_v<Result>) {
      call(limits);
      return true;
    } else {
      return OptionalResult(std::in_place, call(limits));
    }
  } catch (const CallSkipped&) {
    return OptionalResult();
  }
}

}  // namespace memcachedlock::detail
