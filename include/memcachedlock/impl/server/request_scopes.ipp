#include "request_scopes.hpp"

#include <utility>

namespace memcachedlock::detail {

namespace {

thread_local const FailFastScope* innermost_fail_fast_scope = nullptr;
thread_local const CallerScope* innermost_caller_scope = nullptr;

}  // namespace

FailFastScope::FailFastScope(Clock::time_point time) noexcept
    : time_(time), enclosing_(std::exchange(innermost_fail_fast_scope, this)) {}

FailFastScope::~FailFastScope() { innermost_fail_fast_scope = enclosing_; }

bool FailFastScope::is_active() noexcept { return innermost_fail_fast_scope != nullptr; }

const FailFastScope* FailFastScope::current() noexcept { return innermost_fail_fast_scope; }

CallerScope::CallerScope(CallerKind caller) noexcept
    : caller_(caller), enclosing_(std::exchange(innermost_caller_scope, this)) {}

CallerScope::~CallerScope() { innermost_caller_scope = enclosing_; }

CallerKind CallerScope::current() noexcept {
  return innermost_caller_scope != nullptr ? innermost_caller_scope->caller_
                                           : CallerKind::fail_closed;
}

void CallerScope::ensure_probe(Server& server) noexcept {
  if (current() != CallerKind::fail_closed) innermost_caller_scope->start_probe(server);
}

}  // namespace memcachedlock::detail
