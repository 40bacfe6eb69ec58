// Lets a std::function store a move-only callable.
#pragma once

#include <concepts>
#include <memory>
#include <utility>

namespace memcachedlock::detail {

/// Returns `function` if it is copyable, and otherwise a callable whose copies share it.
template <class F>
auto make_copyable(F function) {
  if constexpr (std::copy_constructible<F>) {
    return function;
  } else {
    return [shared = std::make_shared<F>(std::move(function))]<class... Args>(
               Args&&... args) -> decltype(auto) { return (*shared)(std::forward<Args>(args)...); };
  }
}

}  // namespace memcachedlock::detail
