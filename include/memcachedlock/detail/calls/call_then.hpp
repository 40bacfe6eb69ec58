// Calls something between the end of a function and the return of its result.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <type_traits>

namespace memcachedlock::detail {

/// Calls `finish()`, which may throw, at the end of a scope, unless it was dismissed.
template <class Finish>
class ScopeExit {
 public:
  explicit ScopeExit(Finish& finish) : finish_(&finish) {}
  ~ScopeExit() noexcept(false) {
    if (finish_ != nullptr) (*finish_)();
  }
  ScopeExit(const ScopeExit&) = delete;
  ScopeExit& operator=(const ScopeExit&) = delete;
  void dismiss() noexcept { finish_ = nullptr; }

 private:
  Finish* finish_;
};

/// Calls `call()`, then `finish()`, and returns the result of `call()`. If `call()` throws,
/// `finish()` is not called.
template <class Call, class Finish>
auto call_then(Call&& call, Finish&& finish) -> std::invoke_result_t<Call&> {
  using Result = std::invoke_result_t<Call&>;
  if constexpr (std::is_void_v<Result>) {
    call();
    finish();
  } else if constexpr (!std::is_reference_v<Result> && !std::is_convertible_v<Result, Result>) {
    // The result can't be moved, or only explicitly. So it must be made where the caller wants it,
    // and can't be kept in a variable here.
    ScopeExit end(finish);
    try {
      return call();
    } catch (...) {  // std::uncaught_exceptions() does not count the end of a thread
      end.dismiss();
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
