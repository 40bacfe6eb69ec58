#include "health.hpp"

#include <string>

#include "request_scopes.hpp"

namespace memcachedlock::detail {

void ServerHealth::share_failure(const Error& error) {
  if (!FailFastScope::is_active()) return;
  auto failure = std::make_shared<const SharedFailure>(SharedFailure::of(error));
  const MutexLock lock(atfork_mutex);
  shared_failure_.swap(failure);
  shared_failure_at_.store(Clock::now());
}

void ServerHealth::throw_if_shared_failure(std::string_view key) const {
  const FailFastScope* const scope = FailFastScope::current();
  if (scope == nullptr) return;
  if (shared_failure_at_.load() <= scope->time()) return;
  std::shared_ptr<const SharedFailure> failure;
  {
    const MutexLock lock(atfork_mutex);
    failure = shared_failure_;
  }
  failure->throw_error(std::string(key));
}

}  // namespace memcachedlock::detail
