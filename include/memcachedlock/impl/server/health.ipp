#include "health.hpp"

#include <string>
#include <utility>

namespace memcachedlock::detail {

namespace {

thread_local const FailFastScope* innermost = nullptr;
thread_local const CallerScope* calling = nullptr;

}  // namespace

FailFastScope::FailFastScope(Clock::time_point time) noexcept
    : time_(time), before_(std::exchange(innermost, this)) {}

FailFastScope::~FailFastScope() { innermost = before_; }

bool FailFastScope::is_open() noexcept { return innermost != nullptr; }

CallerScope::CallerScope(CallerKind caller) noexcept
    : caller_(caller), before_(std::exchange(calling, this)) {}

CallerScope::~CallerScope() { calling = before_; }

CallerKind CallerScope::current() noexcept {
  return calling != nullptr ? calling->caller_ : CallerKind::strict;
}

void CallerScope::ensure_probe(Server& server) noexcept {
  if (current() != CallerKind::strict) calling->start_probe(server);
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
