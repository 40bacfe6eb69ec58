// Runtime warnings for result types that indicate a mistake. They are not compile errors, because
// existing applications must keep compiling.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <concepts>
#include <optional>
#include <string_view>
#include <type_traits>

#include "memcachedlock/detail/calls/lock_ref.hpp"

namespace memcachedlock::detail {

/// Reports the warning through the client of `lock`, or to standard error if `lock` is null.
MEMCACHEDLOCK_EXPORT void warn_of_result(const LockRef* lock, const char* text) noexcept;

/// Matches a pplx::task or a std::execution sender, whose work may run after it was returned.
template <class T>
concept TaskLike = requires(T& task) {
  task.wait();
  task.get();
  task.is_done();
}
|| requires { typename T::sender_concept; };

/// Recognizes asio::deferred operations by their type name, because they have no public member that
/// identifies them.
template <class T>
constexpr bool is_deferred_operation() {
  const std::string_view signature = __PRETTY_FUNCTION__;
  const std::string_view before_template_args = signature.substr(0, signature.find('<'));
  return before_template_args.find("asio::") != std::string_view::npos &&
         before_template_args.find("::deferred_") != std::string_view::npos;
}

template <class Result, class AnyLock>
void warn_if_result_is_async([[maybe_unused]] AnyLock& lock) {
  if constexpr (TaskLike<Result> || is_deferred_operation<Result>()) {
    std::optional<LockRef> lock_ref;
    if constexpr (std::convertible_to<AnyLock&, LockRef>) lock_ref = lock;
    warn_of_result(lock_ref ? &*lock_ref : nullptr,
                   "a wrapped function returns a task or a deferred operation, which may run after "
                   "the lock is released; wait for it inside the function, or use async_with_lock");
  }
}

template <class Result, class... ConflictErrors>
void warn_if_conflict_is_returned([[maybe_unused]] LockRef lock) {
  if constexpr (std::is_class_v<Result> && (std::is_same_v<Result, ConflictErrors> || ...)) {
    warn_of_result(&lock,
                   "a function under a ZLock returned its conflict type, but only a thrown "
                   "conflict is retried; use ConflictResult<predicate> to retry on a return value");
  }
}

}  // namespace memcachedlock::detail
