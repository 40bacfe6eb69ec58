// Runs an action at the end of a scope.
#pragma once

#include "memcachedlock/detail/export.hpp"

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

}  // namespace memcachedlock::detail
