#include "request_scopes.hpp"

#include <utility>

namespace memcachedlock::detail {

namespace {

thread_local const FailFastScope* innermost = nullptr;
thread_local const CallerScope* calling = nullptr;

}  // namespace

FailFastScope::FailFastScope(Clock::time_point time) noexcept
    : time_(time), before_(std::exchange(innermost, this)) {}

FailFastScope::~FailFastScope() { innermost = before_; }

bool FailFastScope::is_active() noexcept { return innermost != nullptr; }

const FailFastScope* FailFastScope::current() noexcept { return innermost; }

CallerScope::CallerScope(CallerKind caller) noexcept
    : caller_(caller), before_(std::exchange(calling, this)) {}

CallerScope::~CallerScope() { calling = before_; }

CallerKind CallerScope::current() noexcept {
  return calling != nullptr ? calling->caller_ : CallerKind::fail_closed;
}

void CallerScope::ensure_probe(Server& server) noexcept {
  if (current() != CallerKind::fail_closed) calling->start_probe(server);
}

}  // namespace memcachedlock::detail
