#include "handshake_throttle.hpp"

#include <algorithm>

#include "../platform/process.hpp"

namespace memcachedlock::detail {

void HandshakeThrottle::ReleasePermit::operator()(HandshakeThrottle* throttle) const noexcept {
  const MutexLock lock(throttle->mutex_);
  --throttle->in_flight_;
}

HandshakeThrottle::Permit HandshakeThrottle::try_begin(Priority priority, Clock::time_point now) {
  const MutexLock lock(mutex_);
  if (priority != Priority::urgent && (in_flight_ > 0 || now < paused_until_)) return nullptr;
  if (priority == Priority::optional && now < next_optional_) return nullptr;
  ++in_flight_;
  return Permit(this);
}

void HandshakeThrottle::note_timeout(Clock::time_point now) {
  const MutexLock lock(mutex_);
  paused_until_ = now + random_time_below(max_backoff_);
  max_backoff_ = std::min(2 * max_backoff_, longest_pause);
}

void HandshakeThrottle::note_success(Clock::time_point began, Clock::time_point now) {
  constexpr int gap_factor = 8;
  const MutexLock lock(mutex_);
  next_optional_ = now + gap_factor * (now - began);
  paused_until_ = {};
  max_backoff_ = first_pause;
}

}  // namespace memcachedlock::detail
