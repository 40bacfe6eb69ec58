#include "health.hpp"

#include <string>
#include <utility>

#include "../platform/shared_by_name.hpp"

namespace memcachedlock::detail {

namespace {

thread_local const FailFastScope* innermost = nullptr;
thread_local const SkipScope* skipping = nullptr;

}  // namespace

FailFastScope::FailFastScope(Clock::time_point time) noexcept
    : time_(time), before_(std::exchange(innermost, this)) {}

FailFastScope::~FailFastScope() { innermost = before_; }

bool FailFastScope::is_open() noexcept { return innermost != nullptr; }

SkipScope::SkipScope(bool may_skip) noexcept
    : before_(std::exchange(skipping, may_skip ? this : nullptr)) {}

SkipScope::~SkipScope() { skipping = before_; }

const SkipScope* SkipScope::current() noexcept { return skipping; }

ServerHealth::ServerHealth(const std::string& server)
    : recoveries_(shared_by_name<Recoveries>(server)) {}

void ServerHealth::avoid_until(Clock::time_point time) noexcept {
  avoided_after_.store(recoveries_->count.load());
  avoided_until_.store(time);
}

bool ServerHealth::is_avoided() const noexcept {
  const auto until = avoided_until_.load();
  return until != Clock::time_point::min() && Clock::now() < until &&
         avoided_after_.load() == recoveries_->count.load();
}

void ServerHealth::share(const Error& error) {
  if (innermost == nullptr) return;
  auto failure = std::make_shared<const SharedFailure>(SharedFailure::of(error));
  const MutexLock lock(kept_over_fork);
  failure_.swap(failure);
  ended_at_.store(Clock::now());
}

void ServerHealth::throw_if_shared(std::string_view key) const {
  if (innermost == nullptr) return;
  if (ended_at_.load() <= innermost->time()) return;
  std::shared_ptr<const SharedFailure> failure;
  {
    const MutexLock lock(kept_over_fork);
    failure = failure_;
  }
  failure->raise(std::string(key));
}

}  // namespace memcachedlock::detail
