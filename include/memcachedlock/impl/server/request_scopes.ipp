#include "request_scopes.hpp"

#include <utility>

namespace memcachedlock::detail {

namespace {

thread_local const FailFastScope* innermost_fail_fast_scope = nullptr;
thread_local const CallerScope* innermost_caller_scope = nullptr;

}  // namespace

FailFastScope::FailFastScope(Clock::time_point queued_since) noexcept
    : queued_since_(queued_since),
      enclosing_scope_(std::exchange(innermost_fail_fast_scope, this)) {}

FailFastScope::~FailFastScope() { innermost_fail_fast_scope = enclosing_scope_; }

bool FailFastScope::is_active() noexcept { return innermost_fail_fast_scope != nullptr; }

const FailFastScope* FailFastScope::current() noexcept { return innermost_fail_fast_scope; }

CallerScope::CallerScope(CallerKind caller) noexcept
    : caller_kind_(caller), enclosing_scope_(std::exchange(innermost_caller_scope, this)) {}

CallerScope::~CallerScope() { innermost_caller_scope = enclosing_scope_; }

CallerKind CallerScope::current() noexcept {
  return innermost_caller_scope != nullptr ? innermost_caller_scope->caller_kind_
                                           : CallerKind::fail_closed;
}

void CallerScope::ensure_recovery_probe(Server& server) noexcept {
  if (current() != CallerKind::fail_closed) innermost_caller_scope->start_probe(server);
}

}  // namespace memcachedlock::detail
