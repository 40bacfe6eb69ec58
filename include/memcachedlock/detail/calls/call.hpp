// Calls an application function, and passes a Lease before the other arguments if it takes one.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <concepts>
#include <functional>
#include <type_traits>
#include <utility>

#include "memcachedlock/lease.hpp"

namespace memcachedlock::detail {

template <class F, class... Args>
constexpr bool is_member_with_lease = false;
template <class F, class Object, class... Args>
  requires std::is_member_function_pointer_v<std::remove_cvref_t<F>>
inline constexpr bool is_member_with_lease<F, Object, Args...> =
    std::invocable<F, Object, const Lease&, Args...>;

// The Lease is passed only to a callable that requires it. One that accepts the arguments alone,
// such as a variadic lambda, does not get it.
template <class F, class... Args>
concept TakesArguments = std::invocable<F, Args...>;
template <class F, class... Args>
concept TakesLeaseFirst = !TakesArguments<F, Args...> && std::invocable<F, const Lease&, Args...>;
/// The first argument of a member function is its object, so the Lease comes second.
template <class F, class... Args>
concept TakesLeaseSecond =
    !TakesArguments<F, Args...> && !TakesLeaseFirst<F, Args...> && is_member_with_lease<F, Args...>;
template <class F, class... Args>
concept TakesLease = TakesLeaseFirst<F, Args...> || TakesLeaseSecond<F, Args...>;
template <class F, class... Args>
concept Wrappable = TakesArguments<F, Args...> || TakesLease<F, Args...>;
template <class F, class... Args>
concept CallableOnlyWhenMutable = Wrappable<F&, Args...> && !Wrappable<const F&, Args...>;
template <class F, class... Args>
concept NotCallable = !Wrappable<F&, Args...> && !Wrappable<const F&, Args...>;

template <class F, class... Args>
struct ResultOf : std::invoke_result<F, Args...> {};
template <class F, class... Args>
  requires TakesLeaseFirst<F, Args...>
struct ResultOf<F, Args...> : std::invoke_result<F, const Lease&, Args...> {};
template <class F, class Object, class... Args>
  requires TakesLeaseSecond<F, Object, Args...>
struct ResultOf<F, Object, Args...> : std::invoke_result<F, Object, const Lease&, Args...> {};

template <class F, class Object, class... Args>
decltype(auto) call_member(F& member, const Lease& lease, Object&& object, Args&&... args) {
  return std::invoke(member, std::forward<Object>(object), lease, std::forward<Args>(args)...);
}

template <class F, class... Args>
decltype(auto) call(F& callable, const Lease& lease, Args&&... args) {
  if constexpr (TakesArguments<F&, Args...>) {
    return std::invoke(callable, std::forward<Args>(args)...);
  } else if constexpr (TakesLeaseSecond<F&, Args...>) {
    return detail::call_member(callable, lease, std::forward<Args>(args)...);
  } else {
    return std::invoke(callable, lease, std::forward<Args>(args)...);
  }
}

}  // namespace memcachedlock::detail
