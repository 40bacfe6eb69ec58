#include "handshakes.hpp"

#include <algorithm>

#include "../platform/process.hpp"

namespace memcachedlock::detail {

void Handshakes::End::operator()(Handshakes* all) const noexcept {
  const MutexLock lock(all->mutex_);
  --all->running_;
}

Handshakes::Turn Handshakes::try_begin(bool is_urgent, Clock::time_point now) {
  const MutexLock lock(mutex_);
  if (!is_urgent && (running_ > 0 || now < paused_until_)) return nullptr;
  ++running_;
  return Turn(this);
}

void Handshakes::note_timeout(Clock::time_point now) {
  const MutexLock lock(mutex_);
  paused_until_ = now + random_time_below(pause_);
  pause_ = std::min(2 * pause_, longest_pause);
}

void Handshakes::note_success() {
  const MutexLock lock(mutex_);
  paused_until_ = {};
  pause_ = first_pause;
}

}  // namespace memcachedlock::detail
