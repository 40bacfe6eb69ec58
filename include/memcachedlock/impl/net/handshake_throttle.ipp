#include "handshake_throttle.hpp"

#include <algorithm>

#include "../platform/process.hpp"

namespace memcachedlock::detail {

void HandshakeThrottle::ReleasePermit::operator()(HandshakeThrottle* throttle) const noexcept {
  {
    const MutexLock lock(throttle->mutex_);
    --throttle->handshakes_in_flight_;
  }
  const MutexLock lock(throttle->listeners_mutex_);
  for (Listener* const listener : throttle->listeners_) listener->on_handshake_end();
}

void HandshakeThrottle::add_listener(Listener& listener) {
  const MutexLock lock(listeners_mutex_);
  listeners_.push_back(&listener);
}

void HandshakeThrottle::remove_listener(Listener& listener) noexcept {
  const MutexLock lock(listeners_mutex_);
  std::erase(listeners_, &listener);
}

Clock::time_point HandshakeThrottle::earliest_begin(Priority priority) {
  const MutexLock lock(mutex_);
  if (priority == Priority::optional) return std::max(backoff_until_, next_optional_handshake_at_);
  return priority == Priority::normal ? backoff_until_ : Clock::time_point{};
}

HandshakeThrottle::Permit HandshakeThrottle::try_begin(Priority priority, Clock::time_point now) {
  if (now < earliest_begin(priority)) return nullptr;
  const MutexLock lock(mutex_);
  if (priority != Priority::urgent && handshakes_in_flight_ > 0) return nullptr;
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
