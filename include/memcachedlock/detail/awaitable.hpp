// Types that functions return before their work is done, such as futures and coroutines.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <type_traits>
#include <utility>

namespace memcachedlock::detail {

/// std::future and similar types.
template <class T>
concept FutureLike = requires(T& result) {
  result.wait();
  std::move(result).get();
  result.valid();
};

template <class T>
concept HasPromise = requires {
  typename T::promise_type;
};

/// A type that co_await accepts, either directly or through an operator co_await.
template <class T>
concept AwaitableLike = requires(T& result) {
  result.await_ready();
}
|| requires(T&& result) { std::move(result).await_ready(); }
#if defined(__cpp_impl_coroutine)
|| requires(T& result) { result.operator co_await(); }
|| requires(T&& result) { std::move(result).operator co_await(); }
|| requires(T& result) { operator co_await(result); }
|| requires(T&& result) {
  operator co_await(std::move(result));
}
#endif
;

template <class T>
concept AsyncResultType = FutureLike<T> || HasPromise<T> || AwaitableLike<T>;

/// Whether T is a future, a coroutine or an awaitable. A function that returns such a type may not
/// have finished its work yet. The test ignores std::coroutine_traits, because types such as
/// std::optional may specialize it too, although they hold a finished result.
template <class T>
concept AsyncResult = AsyncResultType<std::remove_cvref_t<T>>;

}  // namespace memcachedlock::detail
