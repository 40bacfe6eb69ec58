#include "handshake_throttle.hpp"

#include <algorithm>

#include "../platform/process.hpp"

namespace memcachedlock::detail {

void HandshakeThrottle::ReleasePermit::operator()(HandshakeThrottle* throttle) const noexcept {
  const MutexLock lock(throttle->mutex_);
  --throttle->handshakes_in_flight_;
}

HandshakeThrottle::Permit HandshakeThrottle::try_begin(Priority priority, Clock::time_point now) {
  const MutexLock lock(mutex_);
  if (priority != Priority::urgent && (handshakes_in_flight_ > 0 || now < backoff_until_))
    return nullptr;
  if (priority == Priority::optional && now < next_optional_handshake_at_) return nullptr;
  ++handshakes_in_flight_;
  return Permit(this);
}

void HandshakeThrottle::note_timeout(Clock::time_point now) {
  const MutexLock lock(mutex_);
  backoff_until_ = now + random_time_below(backoff_window_);
  backoff_window_ = std::min(2 * backoff_window_, max_backoff_window);
}

void HandshakeThrottle::note_success(Clock::time_point start_time, Clock::time_point now) {
  constexpr int delay_to_handshake_time_ratio = 8;
  const MutexLock lock(mutex_);
  next_optional_handshake_at_ = now + delay_to_handshake_time_ratio * (now - start_time);
  backoff_until_ = {};
  backoff_window_ = initial_backoff_window;
}

}  // namespace memcachedlock::detail
