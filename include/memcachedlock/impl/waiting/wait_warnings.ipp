#include "wait_warnings.hpp"

#include <chrono>

#include "sightings.hpp"

namespace memcachedlock::detail {

namespace {

thread_local bool is_standby = false;

const char* advice_on_dead_holder(const LockSpec& spec) {
  if (spec.type != LockType::zlock) return "its lock a shorter timeout, with renew for long work";
  return spec.grows() ? "its ZLock a shorter timeout"
                      : "its ZLock a first_lease or a shorter timeout";
}

}  // namespace

void warn_of_slow_holder(const LockAt& lock, const Entry& holder) {
  constexpr std::chrono::seconds patience{3};
  if (lock->type != LockType::zlock || !has_just_held_for(lock, patience)) return;
  lock.warn(
      WarningKind::slow_holder,
      "writers of \"{}\" wait for {}, which has held it for over {} s; find out why that call "
      "is slow or waits, or give its ZLock a shorter timeout, after which others pass it",
      lock->key.text(), holder.label(), patience.count());
}

void warn_of_dead_holder(const LockAt& lock, const Entry& holder, Clock::duration waited) noexcept {
  constexpr std::chrono::seconds patience{2};
  if (waited < patience || is_standby) return;
  lock.warn(WarningKind::long_lease,
            "writers of \"{}\" have waited {} ms for {}, whose lease of {} ms has run out; if that "
            "process has ended or hangs, give {}",
            lock->key.text(), waited / std::chrono::milliseconds(1), holder.label(),
            holder.lease.count(), advice_on_dead_holder(*lock));
}

void warn_of_long_queue(const LockAt& lock, std::chrono::seconds time) noexcept {
  lock.warn(WarningKind::long_queue,
            "the queue for \"{}\" has been long for over {} s, and may occupy all threads of this "
            "process; set ZLockOptions::max_pending, which refuses the excess",
            lock->key.text(), time.count());
}

void report_refusal(const LockAt& lock) noexcept {
  Event event;
  event.kind = EventKind::given_up;
  event.give_up = GiveUp::overloaded;
  event.detail = to_string(event.give_up);
  lock.notify(event);
  lock.warn(WarningKind::overloaded,
            "calls for \"{}\" are refused, because this process has reached its max_pending of {}",
            lock->key.text(), lock->options.max_pending);
}

Standby::Standby() noexcept { is_standby = true; }
Standby::~Standby() { is_standby = false; }

}  // namespace memcachedlock::detail
