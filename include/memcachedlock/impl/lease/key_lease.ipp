// Reports the loss of a lease to its holder in two steps. A thread that finds the lease expired or
// its entry missing calls mark_lost(), which only changes the state and is therefore safe under any
// mutex. Later, announce_loss() runs the application's callbacks. A background task, the watchdog,
// performs both steps for a holder that is busy with its work.
//
// A provisional lease is not lost merely because it expires while the process is stalled, so
// held_until() counts it as held for the full `timeout`. The next renewal or the release shows
// whether another client has taken the key in the meantime.
#include "key_lease.hpp"

#include <algorithm>
#include <cassert>
#include <exception>
#include <utility>

#include "../base/text.hpp"
#include "../waiting/local_queue.hpp"
#include "memcachedlock/detail/messages/wording.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

namespace {

constexpr const char* max_hold_advice =
    "it was held for the maximum time that LockOptions::max_hold allows; find out whether the work "
    "hung, and otherwise increase max_hold";
// This text deliberately does not advise a longer `timeout`, because applications choose a short
// one so that other writers can overtake a slow call.
constexpr const char* fail_open_timeout_advice =
    "a ZLock's timeout lets other writers overtake a slow call, and the store detects any "
    "conflicts; find out why this call was slow";

}  // namespace

KeyLease::KeyLease(RoutedLock lock, milliseconds granted_length, bool is_unverified)
    : lock_(std::move(lock)),
      renewal_policy_(*lock_, granted_length, is_unverified),
      at_least_end_(renewal_policy_.since() + lock_->options.at_least) {}

Clock::time_point KeyLease::held_until() const {
  // The order of the two reads matters. Another thread may extend a provisional lease and then call
  // expose(), which resets late_renewal_deadline(). If valid_until() were read first, this thread
  // could see the expiry from before the extension together with the reset value, and wrongly
  // conclude that the lease has expired.
  const auto late_renewal_end = renewal_policy_.late_renewal_deadline();
  return std::max(late_renewal_end, valid_until());
}

/// Reads the clock before the expiry. Otherwise a thread that stalls between the two reads could
/// miss a renewal and report a false loss. Once a lease has been seen to be expired, it is lost,
/// even if a renewal is in flight. Such a renewal still moves the expiry, so the state is read
/// again.
Clock::duration KeyLease::time_left() const {
  if (state() != State::held || is_inherited()) return {};
  const auto now = Clock::now();
  const auto until = std::min(held_until(), inner_deadline());
  if (now < until && state() == State::held) return until - now;
  mark_lost();
  return {};
}

milliseconds KeyLease::remaining() const { return std::chrono::floor<milliseconds>(time_left()); }

FencingToken KeyLease::token_of(std::string_view key) const {
  if (key == spec().key.given()) return single_fencing_token();
  const Key requested_key({}, {}, key);
  throw InvalidKey("\"" + requested_key.text() + "\" is not the key of this lease",
                   requested_key.text());
}

std::stop_token KeyLease::lost() {
  if (is_inherited()) return stopped_token();
  if (is_nearly_expired() || !is_held()) mark_lost();
  if (state() == State::lost) announce_loss();
  try {
    start_watchdog();
  } catch (const std::exception&) {
    // Without a watchdog thread, the next call on the lease reports the loss.
  }
  return loss_signal_.token(state() == State::lost);
}

void KeyLease::on_loss(const std::stop_source& source) {
  (void)lost();  // Starts the watchdog.
  loss_signal_.add(source);
}

void KeyLease::mark_lost() const noexcept {
  State held = State::held;
  state_.compare_exchange_strong(held, State::lost);
}

/// Leaves the entries in memcached until they are released or expire, because the holder needs time
/// to stop its work.
void KeyLease::announce_loss() {
  assert(state() != State::held);
  LocalQueue::wake(spec());
  if (!loss_signal_.fire()) return;
  const auto now = Clock::now();
  Event event{.kind = EventKind::lost, .duration = now - renewal_policy_.since()};
  if (const char* const cause = known_loss_cause) event.detail = cause;
  if (has_reached_max_hold(now)) event.detail = max_hold_advice;
  notify(lock_, event);
}

void KeyLease::announce_if_lost() {
  if (state() != State::lost) return;
  announce_loss();
  if (!loss_signal_.was_token_requested()) warn_if_lost();
}

void KeyLease::warn_if_lost() noexcept {
  if (is_inherited() || !was_lost() || is_loss_reported_.exchange(true)) return;
  lock_.warn(WarningKind::lost_lease,
             "the lease on \"{}\" was lost during {} ms of work, so another holder may have run "
             "concurrently; {}",
             spec().key.text(), (Clock::now() - renewal_policy_.since()) / milliseconds(1),
             text_or_out_of_memory([this] { return loss_advice(); }));
}

void KeyLease::warn_of_unlocked_reentry() noexcept {
  if (has_warned_of_reentry_.exchange(true)) return;
  note_reported_loss();
  lock_.warn(WarningKind::lost_lease,
             "the lease on \"{}\" was lost, so its owner runs unlocked until its outermost "
             "unlock(); {}; {}",
             spec().key.text(), text_or_out_of_memory([this] { return loss_advice(); }),
             missed_unlock_advice);
}

bool KeyLease::has_reached_max_hold(Clock::time_point now) const {
  if (now >= inner_deadline()) return true;
  return renewal_policy_.has_auto_renewal() &&
         now + lease_loss_margin(renewal_policy_.current_length()) >= renewal_policy_.limit();
}

KeyLease::RenewalError KeyLease::renewal_error() const noexcept {
  const MutexLock lock(atfork_mutex);
  return renewal_error_;
}

void KeyLease::set_renewal_error(RenewalError error) noexcept {
  const MutexLock lock(atfork_mutex);
  renewal_error_.swap(error);  // The old text must be freed outside this mutex.
}

std::string KeyLease::loss_advice() const {
  const auto now = Clock::now();
  if (const char* const advice = known_loss_cause) return advice;
  if (has_reached_max_hold(now)) return max_hold_advice;

  const milliseconds length = renewal_policy_.length();
  const bool has_work_outlasted_lease =
      !renewal_policy_.has_auto_renewal() &&
      now + lease_loss_margin(length) >= renewal_policy_.since() + length;
  if (has_work_outlasted_lease)
    return spec().is_fail_open() ? fail_open_timeout_advice : short_lease_advice;

  const RenewalError error = renewal_error();
  if (!error) return outage_advice();
  return fmt::format("{}; the last renewal failed: {}", outage_advice(),
                     without_library_prefix(*error));
}

const char* KeyLease::outage_advice() const {
  const bool is_best_effort = spec().cluster->options().best_effort;
  if (spec().has_growing_lease() && renewal_policy_.current_length() < renewal_policy_.length()) {
    if (is_best_effort)
      return "the lease had not yet grown to its full duration; check for an outage, eviction, "
             "clock skew or a pause of this process, or increase ZLockOptions::first_lease";
    return "the lease had not yet grown to its full duration; check for a memcached outage or a "
           "pause of this process, or increase ZLockOptions::first_lease";
  }
  if (is_best_effort)
    return "check for a memcached outage, restart, eviction or resize, clock skew between clients, "
           "a pause of this process, or an operator who broke the lock";
  return "check for a memcached outage, restart or eviction, a pause of this process, or an "
         "operator who broke the lock";
}

bool KeyLease::has_lapsed_or_yielded() const {
  if (!renewal_policy_.is_unexposed() || is_held()) return false;
  if (state() == State::ended) return true;
  return renewal_policy_.is_provisional() &&
         Clock::now() + lease_loss_margin(renewal_policy_.length()) < renewal_policy_.limit();
}

void KeyLease::follow_renewal_of(KeyLease& whole_lock) noexcept {
  assert(spec().is_replica);
  renewal_policy_.requests().follow(whole_lock.renewal_policy_.requests());
  if (renewal_policy_.has_auto_renewal()) try_to_start_renewal();
}

void KeyLease::limit_renewal(Clock::time_point limit) noexcept {
  renewal_policy_.requests().lower_limit(limit);
  try_to_start_renewal();  // A majority lock passes the limit on to its replicas.
}

std::optional<RenewalRequest> KeyLease::renew_if_requested(const LockOptions& options) {
  if (!options.renew) return std::nullopt;
  assert(!renewal_policy_.is_provisional());
  const bool is_inner = renewal_policy_.has_auto_renewal() || renewal_policy_.is_growing();
  const RenewalRequest request{.since = {}, .max_hold = {}, .is_inner = is_inner};
  renewal_policy_.requests().add(request);
  try_to_start_renewal();
  return request;
}

void KeyLease::start_max_hold(RenewalRequest& request, milliseconds max_hold) {
  if (max_hold.count() == 0) return;
  const RenewalRequest limited{Clock::now(), max_hold, request.is_inner};
  renewal_policy_.requests().add(limited);
  withdraw_renewal_request(std::exchange(request, limited));
  if (inner_deadline() == Clock::time_point::max()) return;
  try {
    Scheduler::for_callbacks().schedule({shared_from_this(), &watchdog_},
                                        Scheduler::Times::at(inner_deadline()));
  } catch (const std::exception&) {
    // Without a watchdog thread, the next call on the lease reports the loss.
  }
}

void KeyLease::withdraw_renewal_request(RenewalRequest request) noexcept {
  // A lost lease keeps its requests, from which loss_advice() derives the cause.
  if (!is_held()) return;
  renewal_policy_.requests().remove(request);
  // Renewal may have stopped at this hold's `max_hold`, and a majority lock must inform its
  // replicas.
  if (renewal_policy_.needs_renewals() || spec().is_majority()) try_to_start_renewal();
}

void KeyLease::try_to_start_renewal() noexcept {
  try {
    start_renewal();
  } catch (const std::exception&) {
    // Out of threads or memory. The lease expires early and is reported as lost.
  }
}

void KeyLease::restart_max_hold() noexcept {
  renewal_policy_.restart_renewal_limit();
  // Background renewal may already have stopped, because the old renewal deadline was reached.
  if (renewal_policy_.needs_renewals()) try_to_start_renewal();
}

void KeyLease::notify(const RoutedLock& lock_at_server, Event event) const noexcept {
  event.token = fencing_token_for_events();
  lock_at_server.notify(event);
}

void KeyLease::notify_released(Release outcome) const noexcept {
  if (!spec().cluster->options().observer) return;
  notify(lock_, {.kind = EventKind::released,
                 .duration = Clock::now() - renewal_policy_.since(),
                 .detail = outcome == Release::unavailable ? "unavailable" : "",
                 .release = outcome});
}

void KeyLease::start_watchdog() {
  if (state() != State::held || is_inherited()) return;
  if (watchdog_mode_.exchange(WatchdogMode::at_loss_deadline) == WatchdogMode::at_loss_deadline)
    return;

  try {
    Scheduler::for_callbacks().schedule({shared_from_this(), &watchdog_},
                                        Scheduler::Times::at(next_watchdog_check()));
  } catch (const std::exception&) {
    watchdog_mode_.store(WatchdogMode::off);
    throw;
  }
}

void KeyLease::schedule_expiry_report() {
  constexpr std::chrono::seconds report_delay_after_expiry{10};
  if (auto expected_mode = WatchdogMode::off;
      !watchdog_mode_.compare_exchange_strong(expected_mode, WatchdogMode::after_expiry))
    return;
  Scheduler::for_callbacks().schedule(
      {shared_from_this(), &watchdog_},
      Scheduler::Times::at(valid_until() + report_delay_after_expiry));
}

void KeyLease::stop_watchdog() noexcept {
  if (is_inherited() || watchdog_mode_.exchange(WatchdogMode::off) == WatchdogMode::off) return;
  Scheduler::for_callbacks().cancel({shared_from_this(), &watchdog_});
}

void KeyLease::resume_watchdog() {
  if (loss_signal_.was_token_requested()) (void)lost();
}

std::optional<Clock::time_point> KeyLease::on_watchdog_check() {
  return state() == State::held ? std::optional(loss_deadline()) : std::nullopt;
}

std::optional<Scheduler::Times> KeyLease::Watchdog::run(milliseconds /*limit*/) {
  if (lease_.is_nearly_expired() || !lease_.is_held()) lease_.mark_lost();
  const auto next_check = lease_.on_watchdog_check();
  lease_.announce_if_lost();
  if (!next_check) return std::nullopt;
  const bool is_held = lease_.state() == State::held;
  return Scheduler::Times::at(is_held ? std::min(*next_check, lease_.inner_deadline())
                                      : *next_check);
}

}  // namespace memcachedlock::detail
