#include "shared_requests.hpp"

#include <algorithm>

namespace memcachedlock::detail {

/// A second acquire of a key joins the local queue instead.
void SharedRequests::add(Contender& contender, Clock::time_point due) {
  const LockAt& lock = contender.lock_request().lock;
  const auto has_same_key = [&](const Contender* other) {
    return other->lock_request().lock->is_same_lock(*lock);
  };
  if (&lock.server() != &server_ || std::ranges::any_of(acquires_, has_same_key)) return;
  acquires_.push_back(&contender);
  last_due_ = std::max(last_due_, due);
}

void SharedRequests::add(Releasing& releasing, Clock::time_point due) {
  if (!releasing.has_one_call_at(server_)) return;
  releases_.push_back(&releasing);
  last_due_ = std::max(last_due_, due);
}

/// The releases come first, because the acquires may want the same keys.
void SharedRequests::send() noexcept {
  const FailFastScope scope(last_due_, QueueKind::one_thread);
  if (releases_.size() > 1) Releasing::send_together(releases_);
  if (acquires_.size() > 1) (void)Contender::prefetch(server_, acquires_);
}

}  // namespace memcachedlock::detail
