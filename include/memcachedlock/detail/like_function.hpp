// A function object that applications can use wherever they could use a function.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <concepts>
#include <utility>

namespace memcachedlock::detail {

/// Wraps the stateless function object `F` so that code written for a plain function still
/// compiles: `f`, `&f` and `*f` all convert to a function pointer. Unlike a plain function, the
/// object keeps its default arguments and overloads when it is passed as a callable.
template <class F>
struct LikeFunction : F {
  template <class... Args>
  using Pointer = void (*)(Args...);

  template <class... Args>
  requires std::invocable<F, Args...>
  constexpr operator Pointer<Args...>() const noexcept {
    return [](Args... args) { F()(std::forward<Args>(args)...); };
  }
  constexpr LikeFunction operator&() const noexcept { return {}; }
  constexpr LikeFunction operator*() const noexcept { return {}; }
};

}  // namespace memcachedlock::detail
