// Calls a function of the program, with a Lease in front of its arguments if it wants one.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <concepts>
#include <functional>
#include <type_traits>
#include <utility>

#include "memcachedlock/lease.hpp"

namespace memcachedlock::detail {

// A callable that can be called without a Lease, as a generic one can, is not given one.
template <class F, class... Args>
concept TakesArguments = std::invocable<F, Args...>;
template <class F, class... Args>
concept TakesLease = !TakesArguments<F, Args...> && std::invocable<F, const Lease&, Args...>;
template <class F, class... Args>
concept Wrappable = TakesArguments<F, Args...> || TakesLease<F, Args...>;
template <class F, class... Args>
concept CallableOnlyWhenMutable = Wrappable<F&, Args...> && !Wrappable<const F&, Args...>;
template <class F, class... Args>
concept NotCallable = !Wrappable<F&, Args...> && !Wrappable<const F&, Args...>;

template <class F, class... Args>
struct ResultOf : std::invoke_result<F, Args...> {};
template <class F, class... Args>
requires TakesLease<F, Args...>
struct ResultOf<F, Args...> : std::invoke_result<F, const Lease&, Args...> {
};

template <class F, class... Args>
decltype(auto) call(F& callable, const Lease& lease, Args&&... args) {
  if constexpr (TakesArguments<F&, Args...>) {
    return std::invoke(callable, std::forward<Args>(args)...);
  } else {
    return std::invoke(callable, lease, std::forward<Args>(args)...);
  }
}

}  // namespace memcachedlock::detail
