#include "handshake_throttle.hpp"

#include <algorithm>

#include "../platform/process.hpp"

namespace memcachedlock::detail {

void HandshakeThrottle::End::operator()(HandshakeThrottle* all) const noexcept {
  const MutexLock lock(all->mutex_);
  --all->running_;
}

HandshakeThrottle::Permit HandshakeThrottle::try_begin(Priority priority, Clock::time_point now) {
  const MutexLock lock(mutex_);
  if (priority != Priority::urgent && (running_ > 0 || now < paused_until_)) return nullptr;
  if (priority == Priority::optional && now < next_optional_) return nullptr;
  ++running_;
  return Permit(this);
}

void HandshakeThrottle::note_timeout(Clock::time_point now) {
  const MutexLock lock(mutex_);
  paused_until_ = now + random_time_below(pause_);
  pause_ = std::min(2 * pause_, longest_pause);
}

void HandshakeThrottle::note_success(Clock::time_point began, Clock::time_point now) {
  constexpr int gap_factor = 8;
  const MutexLock lock(mutex_);
  next_optional_ = now + gap_factor * (now - began);
  paused_until_ = {};
  pause_ = first_pause;
}

}  // namespace memcachedlock::detail
