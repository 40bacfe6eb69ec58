#include "key_lease.hpp"

#include <algorithm>
#include <exception>
#include <utility>

#include "../waiting/local_queue.hpp"
#include "memcachedlock/detail/wait_limit.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

namespace {

constexpr const char* max_hold_text = "it was held as long as LockOptions::max_hold allows";

/// Returns the end of LockOptions::max_hold, counted from now.
Clock::time_point end_of_max_hold(milliseconds max_hold) {
  const auto limit = max_hold.count() > 0 ? wait_limit(max_hold) : std::nullopt;
  return limit ? Clock::now() + *limit : Clock::time_point::max();
}

}  // namespace

KeyLease::KeyLease(LockAt lock)
    : lock_(std::move(lock)),
      is_renewed_(lock_->options.renew),
      is_growing_(lock_->grows()),
      is_hidden_(lock_->first_lease.is_hidden),
      length_(lock_->options.timeout),
      max_hold_(lock_->options.max_hold),
      renewal_limit_(renewal_limit_from_now()),
      kept_until_(since_ + lock_->options.at_least) {}

/// The clock is read before the end of the lease, because a thread may stall between the two while
/// the lease is renewed. A lease that is seen to be over is lost, even if a renewal is under way.
Clock::duration KeyLease::time_left() const {
  if (state() != State::held || is_inherited()) return {};
  const auto now = Clock::now();
  const auto until = valid_until();
  if (now < until) return until - now;
  mark_lost();
  return {};
}

milliseconds KeyLease::remaining() const { return std::chrono::floor<milliseconds>(time_left()); }

FencingToken KeyLease::token_of(std::string_view key) const {
  if (key == spec().key.given()) return only_token();
  const Key asked({}, {}, key);
  throw InvalidKey("\"" + asked.text() + "\" is not the key of this lease", asked.text());
}

std::stop_token KeyLease::lost() {
  if (is_inherited()) return stopped_token();
  if (const auto now = Clock::now(); now >= give_up_time()) mark_lost();
  if (state() == State::lost) {
    note_reported_loss();
    announce_loss();
  }
  try {
    start_watchdog();
  } catch (const std::exception&) {  // without a thread, the next call reports the loss
  }
  return loss_.token(state() == State::lost);
}

void KeyLease::on_loss(const std::stop_source& source) {
  (void)lost();  // starts the watchdog
  loss_.add(source);
}

void KeyLease::mark_lost() const noexcept {
  State held = State::held;
  state_.compare_exchange_strong(held, State::lost);
}

/// The entries stay until the release, or until they expire, because the holder needs time to stop.
void KeyLease::announce_loss() {
  LocalQueue::wake(spec());
  if (!loss_.give()) return;
  const auto now = Clock::now();
  Event event;
  event.kind = EventKind::lost;
  event.duration = now - since_;
  if (has_reached_max_hold(now)) event.detail = max_hold_text;
  notify(lock_, event);
}

void KeyLease::announce_if_lost() {
  if (state() != State::lost) return;
  if (loss_.has_token()) note_reported_loss();
  announce_loss();
  warn_if_lost();
}

void KeyLease::warn_if_lost() noexcept {
  if (is_inherited() || !was_lost() || is_loss_reported_.exchange(true)) return;
  lock_.warn(WarningKind::lost_lease,
             "the lease of \"{}\" was lost during {} ms of work, so another may have worked at the "
             "same time; {}",
             spec().key.text(), (Clock::now() - since_) / milliseconds(1), loss_advice());
}

bool KeyLease::has_reached_max_hold(Clock::time_point now) const {
  return is_renewed() && now + loss_margin(last_term()) >= renewal_limit();
}

const char* KeyLease::loss_advice() const noexcept {
  const auto now = Clock::now();
  if (const char* const advice = self_wait.advice) return advice;
  if (has_reached_max_hold(now)) return max_hold_text;
  if (!is_renewed() && now + loss_margin(length()) >= since_ + length()) return short_lease_advice;
  if (is_growing_.load() && last_term() < length()) {
    return "the lease was still short; look for an outage of memcached or a pause of this "
           "process, or set a longer ZLockOptions::first_lease";
  }
  return "look for an outage or a restart of memcached, a pause of this process, "
         "or an operator who broke the lock";
}

void KeyLease::lengthen(milliseconds length) noexcept {
  milliseconds before = length_.load();
  while (before < length && !length_.compare_exchange_weak(before, length)) {
  }
}

/// Twice the age lets a long hold outlast long stalls. The term never falls, because a renewal must
/// not shorten the lease.
milliseconds KeyLease::next_term() const {
  if (!is_growing_.load()) return length();
  const auto age = std::chrono::ceil<milliseconds>(Clock::now() - since_);
  return std::min(length(), std::max({2 * age, spec().first_lease.length, last_term()}));
}

Clock::time_point KeyLease::renewal_limit_from_now() const {
  const bool only_grows = lock_->grows() && !is_renewed();
  return only_grows ? Clock::now() + length() : end_of_max_hold(max_hold_.load());
}

void KeyLease::renew_until(Clock::time_point limit) noexcept {
  renewal_limit_.store(limit);
  is_renewed_.store(true);
  try_to_start_renewal();
}

void KeyLease::renew_if_asked(const LockOptions& options) noexcept {
  if (!options.renew) return;
  if (!is_renewed_.exchange(true)) {
    max_hold_.store(options.max_hold);
    renewal_limit_.store(end_of_max_hold(options.max_hold));
  }
  try_to_start_renewal();
}

void KeyLease::try_to_start_renewal() noexcept {
  try {
    start_renewal();
  } catch (const std::exception&) {  // no thread, or no memory
  }
}

void KeyLease::restart_max_hold() noexcept {
  renewal_limit_.store(renewal_limit_from_now());
  if (needs_renewals()) try_to_start_renewal();  // the renewal may have stopped at the former limit
}

void KeyLease::notify(const LockAt& at, Event event) const noexcept {
  event.token = event_token();
  at.notify(event);
}

void KeyLease::notify_released(Release outcome) const noexcept {
  Event event;
  event.kind = EventKind::released;
  event.duration = Clock::now() - since_;
  event.detail = outcome == Release::unavailable ? "unavailable" : "";
  event.release = outcome;
  notify(lock_, event);
}

void KeyLease::start_watchdog() {
  if (state() != State::held || is_inherited() ||
      watched_.exchange(Watched::closely) == Watched::closely)
    return;
  try {
    Scheduler::notifying().schedule({shared_from_this(), &watchdog_},
                                    Scheduler::Times::at(first_check()));
  } catch (const std::exception&) {
    watched_.store(Watched::no);
    throw;
  }
}

void KeyLease::watch_overrun() {
  constexpr std::chrono::seconds patience{10};
  if (auto no = Watched::no; !watched_.compare_exchange_strong(no, Watched::for_overrun)) return;
  Scheduler::notifying().schedule({shared_from_this(), &watchdog_},
                                  Scheduler::Times::at(valid_until() + patience));
}

void KeyLease::stop_watchdog() noexcept {
  if (is_inherited() || watched_.exchange(Watched::no) == Watched::no) return;
  Scheduler::notifying().cancel({shared_from_this(), &watchdog_});
}

void KeyLease::resume_watchdog() {
  if (loss_.has_token()) (void)lost();
}

std::optional<Clock::time_point> KeyLease::watch() {
  return state() == State::held ? std::optional(give_up_time()) : std::nullopt;
}

std::optional<Scheduler::Times> KeyLease::Watchdog::run(milliseconds /*limit*/) {
  if (const auto now = Clock::now(); now >= lease_.give_up_time()) lease_.mark_lost();
  const auto next = lease_.watch();
  lease_.announce_if_lost();
  return next ? std::optional(Scheduler::Times::at(*next)) : std::nullopt;
}

}  // namespace memcachedlock::detail
