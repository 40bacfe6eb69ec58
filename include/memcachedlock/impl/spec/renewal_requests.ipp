#include "renewal_requests.hpp"

#include <algorithm>
#include <cassert>

#include "memcachedlock/detail/wait_limit.hpp"

namespace memcachedlock::detail {

void RenewalRequests::add(RenewalRequest request) {
  const MutexLock lock(mutex_);
  if (request.max_hold.count() == 0) {
    ++unlimited_count_;
  } else {
    limited_.push_back(request);
  }
  publish();
}

void RenewalRequests::remove(RenewalRequest request) noexcept {
  const MutexLock lock(mutex_);
  if (request.max_hold.count() == 0) {
    assert(unlimited_count_ > 0);
    --unlimited_count_;
  } else {
    const auto found = std::ranges::find(limited_, request);
    assert(found != limited_.end());
    limited_.erase(found);
  }
  publish();
}

void RenewalRequests::restart() noexcept {
  const MutexLock lock(mutex_);
  if (!limited_.empty()) restarted_at_ = Clock::now();
  lowered_limit_ = Clock::time_point::max();
  publish();
}

void RenewalRequests::lower_limit(Clock::time_point end) noexcept {
  const MutexLock lock(mutex_);
  lowered_limit_ = std::min(lowered_limit_, end);
  publish();
}

/// The mutex keeps a stalled thread from overwriting newer values with those that it has read.
void RenewalRequests::follow(const RenewalRequests& whole_lock) noexcept {
  const MutexLock lock(whole_lock.mutex_);
  limit_.store(whole_lock.limit());
  is_empty_.store(whole_lock.is_empty());
}

void RenewalRequests::publish() noexcept {
  Clock::time_point limit = lowered_limit_;
  Clock::time_point inner_deadline = Clock::time_point::max();
  for (const RenewalRequest& request : limited_) {
    const auto max_hold = wait_limit(
        request.is_inner ? std::max(request.max_hold, lease_length_.load()) : request.max_hold);
    if (!max_hold) continue;
    Clock::time_point& end = request.is_inner ? inner_deadline : limit;
    end = std::min<Clock::time_point>(end, std::max(request.since, restarted_at_) + *max_hold);
  }
  limit_.store(limit);
  inner_deadline_.store(inner_deadline);
  is_empty_.store(unlimited_count_ == 0 && limited_.empty());
}

}  // namespace memcachedlock::detail
