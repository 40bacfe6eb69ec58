#include "handshakes.hpp"

#include <algorithm>

#include "../platform/process.hpp"

namespace memcachedlock::detail {

void Handshakes::End::operator()(Handshakes* all) const noexcept {
  const MutexLock lock(all->mutex_);
  --all->running_;
}

Handshakes::Permit Handshakes::try_begin(Need need, Clock::time_point now) {
  const MutexLock lock(mutex_);
  if (need != Need::urgent && (running_ > 0 || now < paused_until_)) return nullptr;
  if (need == Need::optional && now < next_optional_) return nullptr;
  ++running_;
  return Permit(this);
}

void Handshakes::note_timeout(Clock::time_point now) {
  const MutexLock lock(mutex_);
  paused_until_ = now + random_time_below(pause_);
  pause_ = std::min(2 * pause_, longest_pause);
}

void Handshakes::note_success(Clock::time_point began, Clock::time_point now) {
  constexpr int gap_factor = 8;
  const MutexLock lock(mutex_);
  next_optional_ = now + gap_factor * (now - began);
  paused_until_ = {};
  pause_ = first_pause;
}

}  // namespace memcachedlock::detail
