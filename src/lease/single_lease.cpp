#include "lease/single_lease.hpp"

#include <algorithm>
#include <exception>
#include <system_error>
#include <utility>

#include "base/event_buffer.hpp"
#include "entry/cleanup_queue.hpp"
#include "memcachedlock/detail/wait_limit.hpp"
#include "memcachedlock/error.hpp"
#include "platform/process.hpp"
#include "platform/thread_guards.hpp"
#include "waiting/local_queue.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

}  // namespace

Clock::time_point limit_of(const LockOptions& options) {
  const auto limit = options.max_hold.count() > 0 ? wait_limit(options.max_hold) : std::nullopt;
  return limit ? Clock::now() + *limit : Clock::time_point::max();
}

SingleLease::SingleLease(Granted&& granted)
    : cohort_(granted.cohort),
      entries_(*this, std::move(granted)),
      generation_(process_generation()),
      renews_(spec().options.renew),
      acquired_at_(entries_.first().own.since),
      limit_(limit_of(spec().options)) {}

void SingleLease::add(Granted&& second) {
  entries_.first().own.fence = entries_.add(std::move(second)).own.fence;
}

bool SingleLease::is_live() const {
  const State state = state_.load();
  return state == State::held || state == State::reserved;
}

/// The clock is read before the end of the lease, because a thread may stall between the two while
/// the lease is renewed. A lease that is seen to be over is lost, even if a renewal is under way.
Clock::duration SingleLease::time_left() const {
  if (state_.load() != State::held || generation_ != process_generation()) return {};
  const auto now = Clock::now();
  const auto until = entries_.until();
  if (now < until) return until - now;
  lose();
  return {};
}

bool SingleLease::owns() const { return time_left() > Clock::duration::zero(); }

milliseconds SingleLease::remaining() const {
  return std::chrono::floor<milliseconds>(time_left());
}

bool SingleLease::extend(milliseconds lease) {
  const EventBuffer late;
  bool extended = false;
  {
    const MutexLock lock(mutex_);
    if (owns()) entries_.register_lease(lease);
    extended = owns() && entries_.renew(lease, false) == Renewed::done;
    if (!extended) lose();
    extended = extended && state_.load() == State::held;  // the LossWatch may have given it up
  }
  if (state_.load() == State::lost) announce_loss();
  if (extended) announce_extension();
  return extended;
}

void SingleLease::announce_extension() {
  begin_limit(spec().options);
  if (renews_.load()) {
    try {
      start_renewal();                 // which may have stopped
    } catch (const std::exception&) {  // no thread: the loss is reported when this lease ends
    }
  }
  notify(lock_at(), EventKind::extended);
}

void SingleLease::begin_limit(const LockOptions& options) { limit_.store(limit_of(options)); }

void SingleLease::start_renewal() {
  entries_.for_each([](RenewedEntry& one) { one.start(); });
  if (renews_.load()) watch_.start();
}

void SingleLease::renew_from_now_on(const LockOptions& options) {
  if (!renews_.exchange(true)) begin_limit(options);
  start_renewal();
}

void SingleLease::note_acquired(Clock::time_point began) {
  if (entries_.first().own.since < began) return;
  acquired_at_.store(Clock::now());
  begin_limit(spec().options);
}

bool SingleLease::reserve(milliseconds time, std::function<void()> on_lapse) {
  const KeepErrno unchanged;
  const EventBuffer late;
  bool kept = false;
  {
    const MutexLock lock(mutex_);
    State held = State::held;
    // Changed before the request, so that no renewal begins meanwhile.
    const bool is_ours = owns() && state_.compare_exchange_strong(held, State::reserved);
    entries_.for_each([](RenewedEntry& one) { one.pause(); });
    try {
      kept = is_ours && entries_.renew(time, true) == Renewed::done;
    } catch (const std::exception&) {  // the reservation may not be there, so don't count on it
    }
    if (kept) {
      // Done under the mutex, because another thread of the owner may call resume() at once.
      on_lapse_ = std::move(on_lapse);
      entries_.stop();
      watch_.stop();
      entries_.first().lapse_at(entries_.until());
    } else {
      if (is_ours) state_.store(State::lost);
      entries_.drop_all();  // frees the key before the lease ends
    }
  }
  if (kept) {
    notify(lock_at(), EventKind::reserved, time);
  } else if (state_.load() == State::lost) {  // not if another thread of the owner has withdrawn it
    announce_loss();
  }
  return kept;
}

bool SingleLease::resume(milliseconds lease) {
  const EventBuffer late;
  {
    const MutexLock lock(mutex_);
    if (!is_reserved() || is_kept_.load() || generation_ != process_generation()) return false;
    lease = std::max(lease, spec().options.timeout);
    bool is_ours = Clock::now() < entries_.until();
    if (is_ours) entries_.register_lease(lease);
    is_ours = is_ours && entries_.renew(lease, false) == Renewed::done;
    state_.store(is_ours ? State::held : State::over);
    if (!is_ours) {
      entries_.drop_all();  // lapse() won't do it any more
      return false;
    }
  }
  if (loss_.has_token()) (void)lost();  // watch the lease again for earlier tokens
  begin_limit(spec().options);
  return true;
}

/// Ends a reservation that was not used, so that waiters need not wait until it expires.
std::optional<Scheduler::Times> SingleLease::lapse() {
  const EventBuffer late;
  std::function<void()> on_lapse;
  {
    const MutexLock lock(mutex_);
    const auto end = is_kept_.load() ? kept_until() : entries_.until();
    if (is_reserved() && Clock::now() < end) return Scheduler::Times::at(end);
    State reserved = State::reserved;
    if (!state_.compare_exchange_strong(reserved, State::over)) return std::nullopt;
    on_lapse = std::move(on_lapse_);
    entries_.drop_others();
    entries_.first().own.remove();
  }
  LocalQueue::wake(spec());
  try {
    if (on_lapse) on_lapse();
  } catch (const std::exception&) {  // no memory: its owner finds later that it is over
  }
  return std::nullopt;
}

/// Removes a reservation when the process ends. Doesn't wait for the mutex, because the function
/// that called exit() may have locked it.
void SingleLease::lapse_at_exit() {
  if (!is_reserved() || is_kept_.load()) return;  // kept for at_least: it expires in time
  if (generation_ != process_generation() || !mutex_.try_lock()) return;
  State reserved = State::reserved;
  const bool lapses = state_.compare_exchange_strong(reserved, State::over);
  mutex_.unlock();
  if (!lapses) return;
  entries_.for_each(
      [](RenewedEntry& one) { remove_entry_at_exit(one.own.lock, one.own.acquisition_id); });
}

Clock::time_point SingleLease::watch_until() const {
  return entries_.until() - loss_margin(entries_.first().own.lease.load());
}

void SingleLease::lose() const {
  State held = State::held;
  state_.compare_exchange_strong(held, State::lost);
}

/// The entries stay until the release, or until they expire, because the holder needs time to stop.
void SingleLease::announce_loss() {
  LocalQueue::wake(spec());
  if (!loss_.give()) return;
  const HeldEntry& first = entries_.first().own;
  const bool is_over = first.until.load() >= limit_.load() && Clock::now() >= watch_until();
  notify(lock_at(), EventKind::lost, Clock::now() - first.since,
         is_over ? "it was held as long as LockOptions::max_hold allows" : "");
}

std::stop_token SingleLease::lost() {
  // In a forked child, the mutexes may stay locked for ever.
  if (generation_ != process_generation()) return stopped_token();
  if (const auto now = Clock::now(); now >= watch_until()) lose();
  if (state_.load() == State::lost) announce_loss();
  try {
    watch_.start();
  } catch (const std::exception&) {  // no thread: reported on the next query
  }
  return loss_.token(state_.load() == State::lost);
}

void SingleLease::report_loss(const std::stop_source& source) {
  (void)lost();  // starts to watch the lease
  loss_.add(source);
}

std::shared_ptr<Scheduler::Task> SingleLease::LossWatch::task() {
  return {holding_.shared_from_this(), this};  // lives as long as the holding
}

void SingleLease::LossWatch::start() {
  if (holding_.state_.load() != State::held) return;
  if (holding_.generation_ != process_generation() || is_on_.exchange(true)) return;
  try {
    const auto until = holding_.watch_until();
    Scheduler::notifying().schedule(task(), {until, until});
  } catch (const std::exception&) {  // no thread: to be tried again
    is_on_.store(false);
    throw;
  }
}

void SingleLease::LossWatch::stop() noexcept {
  if (holding_.generation_ != process_generation()) return;  // the parent's
  if (is_on_.exchange(false)) Scheduler::notifying().cancel(task());
}

std::optional<Scheduler::Times> SingleLease::LossWatch::run(milliseconds /*limit*/) {
  const auto now = Clock::now();
  const auto until = holding_.watch_until();
  if (now < until && holding_.state_.load() == State::held) return Scheduler::Times::at(until);
  holding_.lose();
  if (holding_.state_.load() == State::lost) holding_.announce_loss();
  return std::nullopt;
}

void SingleLease::notify(const LockAt& at, EventKind kind, std::chrono::nanoseconds duration,
                         std::string_view detail, Release outcome) const {
  Event event;
  event.kind = kind;
  event.duration = duration;
  event.token = fencing_token();
  event.detail = detail;
  event.release = outcome;
  at.notify(event);
}

}  // namespace memcachedlock::detail
