// When an acquire of one key asks memcached, and how it waits in between. What it asks is up to the
// Contender (entry/contender.hpp).
//
// The driver calls advance() again and again, and sleeps until the time that it returns. A free key
// takes one such step: run_step(), attempt() and try_acquire() lead to handle_result(), which makes
// the lease.
//
// If the key is held, the thread joins the local queue of its process. The first thread there
// leads: it joins the record's queue, and polls. A thread behind it asks memcached only once, after
// a reader ahead of it has acquired the lock. A holder of this process may hand the lock to a
// thread there directly.
#include "single_acquire.hpp"

#include <algorithm>
#include <cassert>
#include <system_error>
#include <utility>
#include <variant>

#include "../base/failure.hpp"
#include "../entry/cleanup_queue.hpp"
#include "../entry/renewal_threads.hpp"
#include "../lease/single_lease.hpp"
#include "../waiting/wait_warnings.hpp"
#include "limits.hpp"
#include "outer_leases.hpp"
#include "reentry_table.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

/// Whether an acquire should join the local queue first, because others hold or want the lock. A
/// request would fail or jump the queue. Many threads that begin at once would also need a
/// connection each. An acquire without time left only keeps behind waiters, because it can't wait
/// for the answer to another request.
bool should_join_local_queue(const LockSpec& spec, const WaitContext& wait) {
  if (LocalQueue::has(spec)) return true;
  if (wait.is_over()) return false;
  return spec.stats.contended() || (spec.capacity == exclusive && spec.stats.has_request());
}

/// Makes the lease of a lock that was granted at one or two servers. Starts its renewal if the
/// options ask for it, or if the lease is not confirmed yet, or begins shorter than its `timeout`.
std::shared_ptr<SingleLease> make_lease(Granted&& first, std::optional<Granted>&& second) {
  const RoutedLock lock = first.lock;
  const bool must_renew = lock->options.renew || !first.confirmed;
  std::shared_ptr<SingleLease> lease;
  try {
    lease = std::make_shared<SingleLease>(std::move(first));
    if (second) lease->add(std::move(*second));
    lease->watch_for_restarts();
    if (must_renew) {
      lease->start_renewal();
    } else if (lock->grows()) {
      lease->try_to_start_renewal();  // a short lease serves better than none
    }
    return lease;
  } catch (const std::exception& error) {  // no memory, or no thread: the key must be freed again
    // A grant without an id has become part of the lease. NOLINTBEGIN(*-use-after-move)
    if (!first.acquisition_id.empty()) first.remove_async();
    if (second && !second->acquisition_id.empty()) second->remove_async();
    // NOLINTEND(*-use-after-move)
    if (lease) lease->remove_now();
    const auto* const no_thread = dynamic_cast<const std::system_error*>(&error);
    if (no_thread != nullptr) raise_no_thread(lock, *no_thread);
    throw;
  }
}

}  // namespace

SingleAcquire::SingleAcquire(const SharedSpec& spec, const OwnerId& owner, WaitContext& wait)
    : KeyAcquire(owner, wait),
      owner_(owner),
      joint_acquire_(spec, owner, wait),
      backoff_(spec->options) {}

// One step

std::optional<NextStep> SingleAcquire::advance(bool cancelled) {
  // Steps that wait behind each other, for a pool or in a local queue, share one timeout: once
  // a request has timed out, the Server throws its error for those that were waiting.
  std::optional<FailFastScope> scope;
  if (wait().mode == WaitMode::event_loop || waiter_) scope.emplace(due_);

  const auto due = run_step(cancelled);
  if (!due) return std::nullopt;
  return NextStep{.due = *due,
                  .server = &server(),
                  .socket = joint_acquire_.is_queued() ? &server().notifier().socket() : nullptr,
                  .is_in_local_queue = sleep() == Sleep::in_local_queue};
}

SingleAcquire::Sleep SingleAcquire::sleep() const noexcept {
  if (is_redirected_) return Sleep::none;
  return waiter_ ? Sleep::in_local_queue : Sleep::until_poll;
}

/// The first step of a free key passes all conditions here, and ends with its attempt().
std::optional<Clock::time_point> SingleAcquire::run_step(bool cancelled) {
  const bool is_notified = joint_acquire_.is_notified();

  // The local queue decides whether the sleep goes on. It may end the sleep with the lock itself.
  if (sleep() == Sleep::in_local_queue) {
    const LocalQueue::Waiter::Sleep sleep_options{
        .limit = wait().deadline,
        .stop = cancelled || is_notified,
        .queued = joint_acquire_.has_first_home() || joint_acquire_.is_queued()};
    std::optional<Handoff> handoff;
    if (const auto until = waiter_->sleep_until_woken(sleep_options, handoff)) return until;
    if (handoff) {
      HandedOverLock given(routed_lock().spec(), *std::move(handoff));
      if (attempt(&given) == Step::done) return std::nullopt;
    }
  }

  if (cancelled) end_as_cancelled();
  if (is_notified && waiter_) waiter_->poll_after({});

  // Outside the local queue, no other thread watches the clock for this one.
  const bool is_early = sleep() == Sleep::until_poll && !is_notified && Clock::now() < poll_at_;
  if (is_early && !wait().is_over()) return wait().next_check(poll_at_);

  const Step step = prepare_attempt() ? attempt(nullptr) : Step::wait;
  if (step == Step::done) return std::nullopt;

  if (step != Step::paused && sleep() != Sleep::none && wait().is_over()) {
    end_as_timed_out();
    return std::nullopt;
  }

  // In the local queue, the next step comes at once, and learns from there how long to sleep.
  due_ = sleep() == Sleep::until_poll ? wait().next_check(poll_at_) : Clock::now();
  return due_;
}

bool SingleAcquire::prepare_attempt() {
  if (is_redirected_) {  // the last attempt goes on
    is_redirected_ = false;
    return true;
  }
  if (is_too_late_for_loop()) return false;
  if (!waiter_) return true;
  if (!waiter_->may_poll()) return false;

  // A thread that has given up leaves its entry to the next, so the process keeps its place.
  if (!joint_acquire_.has_first_home()) {
    if (auto queue_entry = waiter_->take_queue_entry())
      joint_acquire_.adopt_queue_entry(*std::move(queue_entry));
  }
  return true;
}

SingleAcquire::Step SingleAcquire::attempt(HandedOverLock* given) {
  try {
    const Step step = try_acquire(given);
    outage_ = nullptr;
    return step;
  } catch (const Error& error) {
    return handle(error);
  }
}

SingleAcquire::Step SingleAcquire::try_acquire(HandedOverLock* given) {
  // An owner that holds the key needs no request, and neither does a thread behind others of its
  // process. A prefetch has ruled out both.
  if (!joint_acquire_.has_prefetched_response()) {
    const Reentry reentry = reenter();
    if (reentry == Reentry::busy) return pause_for(milliseconds(1));
    if (reentry == Reentry::entered) return Step::done;
    if (reentry != Reentry::none)
      return wait_for_guard({guarded_until().value_or(Clock::now()), reentry == Reentry::paused});
    if (queues_behind_other_threads()) return Step::wait;
  }

  set_guarded_until({});
  if (given == nullptr) has_asked_ = true;
  const Contender::Queueing usual = queueing();
  KeyStats& stats = spec().stats;
  for (;; given = nullptr) {
    // Threads that come during this request join the local queue, in place of sending their own.
    if (!waiter_) stats.begin_request();
    auto result =
        joint_acquire_.try_acquire(given != nullptr ? Contender::Queueing{} : usual, given);
    if (!waiter_) stats.end_request();  // after an error, the note expires in 1 s

    const Step step = handle_result(std::move(result));
    if (step != Step::retry_now) return step;
  }
}

SingleAcquire::Step SingleAcquire::handle_result(JointAcquire::Result&& result) {
  if (auto* const acquired = std::get_if<JointAcquire::Acquired>(&result)) {
    succeed(make_lease(std::move(acquired->first), std::move(acquired->second)));
    report_recovery(routed_lock());
    return Step::done;
  }
  if (const auto* const contended = std::get_if<Contender::Contended>(&result))
    return back_off(contended->contention);

  if (const auto* const guarded = std::get_if<Contender::BlockedByGuard>(&result))
    return wait_for_guard(*guarded);
  if (const auto* const later = std::get_if<Contender::CompactionDelay>(&result)) {
    const bool has_time = later->until < wait().deadline.value_or(Clock::time_point::max());
    return has_time ? pause_for(later->until - Clock::now()) : Step::retry_now;
  }

  // The last two results come only while the server list changes.
  if (const auto* const busy = std::get_if<JointAcquire::Busy>(&result)) {
    notify_contended();
    return pause_for(busy->pause);
  }
  assert(std::holds_alternative<JointAcquire::RetryNow>(result));
  is_redirected_ = true;
  return Step::wait;
}

// Waiting

bool SingleAcquire::uses_local_queue() const {
  return wait().mode != WaitMode::no_wait && !spec().has_shared_owner() &&
         entry_ == QueueEntryIs::for_the_process;
}

bool SingleAcquire::queues_behind_other_threads() {
  const bool may_join = !waiter_ && uses_local_queue() && !outage_;
  if (!may_join || !should_join_local_queue(spec(), wait())) return false;

  waiter_.emplace(joint_acquire_.lock_request(), wait().wake);
  if (waiter_->may_poll()) return false;
  notify_contended();
  return true;
}

/// A process has one entry in the record's queue, which belongs to the first thread of its local
/// queue. So a thread that may use the local queue joins that first.
Contender::Queueing SingleAcquire::queueing() const {
  const bool speaks_for_itself = waiter_ ? waiter_->is_at_front() : !uses_local_queue();
  const bool may_queue = wait().mode != WaitMode::no_wait && speaks_for_itself;
  return {.until = may_queue ? wait().deadline.value_or(Clock::time_point::max())
                             : Contender::do_not_queue,
          .in_local_queue = uses_local_queue()};
}

SingleAcquire::Step SingleAcquire::back_off(const Contention& contention) {
  notify_contended();
  if (!uses_local_queue() || waiter_) return pause_for(backoff_.after(contention, Clock::now()));

  // The thread has tried without the local queue. From there it can join the record's queue at
  // once.
  waiter_.emplace(joint_acquire_.lock_request(), wait().wake);
  return pause_for({});
}

SingleAcquire::Step SingleAcquire::pause_for(Clock::duration time) {
  poll_at_ = Clock::now() + time;
  if (waiter_) waiter_->poll_after(time);
  if (waiter_ && !waiter_->is_at_front())
    joint_acquire_.give_up_first_home();  // it sleeps until its turn
  return Step::wait;
}

SingleAcquire::Step SingleAcquire::wait_for_guard(const Contender::BlockedByGuard& guarded) {
  // The threads behind this one may have another restart guard, so it must not hold them back.
  if (const auto queue_entry = leave_local_queue()) remove_queue_entry(*queue_entry);

  // Without an extension, the outer leases of an inner level could end before its wait does. A
  // lease that has given way is still in the table.
  const bool is_inner = spec().is_reentrant() && ReentryTable::instance().has(spec(), owner_);
  const bool will_wait =
      guarded.is_restart_pause || !wait().is_over();  // see WaitContext::wait_for_restart_pause()
  poll_at_ = guarded.until;
  if (is_inner && will_wait) poll_at_ = std::min(poll_at_, maintain_outer_leases(owner_));
  if (is_inner) wait().has_waited_for_server = true;
  set_guarded_until(poll_at_);

  // The short pause after a start does not count as a wait, so even a try_lock() asks again.
  if (guarded.is_restart_pause) {
    has_asked_ = false;
    return wait().wait_for_restart_pause(guarded.until) ? Step::paused : Step::wait;
  }
  if (!spec().is_replica) {  // a majority polls all of its servers
    poll_restarted_server(spec().cluster, server(), guarded.until);
    warn_of_guard();
  }
  return Step::wait;
}

/// A thread may ask once more after its deadline. An acquire for an event loop may not, because the
/// pool has others to serve. It asks late only if it has not asked yet, and by at most
/// `operation_timeout`. A try_lock() always asks once.
bool SingleAcquire::is_too_late_for_loop() const {
  const auto deadline = wait().deadline;
  if (!deadline || wait().mode != WaitMode::event_loop || !wait().is_over()) return false;

  const bool is_try_lock = *deadline <= started();
  const auto latest = *deadline + spec().cluster->options().operation_timeout;
  const bool is_overdue = !is_try_lock && Clock::now() >= latest;
  return is_overdue || has_asked_;
}

// Errors

SingleAcquire::Step SingleAcquire::handle(const Error& error) {
  joint_acquire_.give_up_first_home();
  if (is_instance_of<SlotsDiffer>(error) || is_instance_of<WouldDeadlock>(error))
    notify_given_up(GiveUp::refused, error.what());
  const bool is_of_server =
      is_instance_of<Unavailable>(error) || is_instance_of<ServerError>(error);
  if (!is_of_server) throw;

  // An acquire that waits through an outage reports only the first of its errors.
  const bool lists_differ = spec().is_list_mismatch(error);
  Event event;
  event.kind = lists_differ ? EventKind::servers_differ : EventKind::unavailable;
  event.detail = error.what();
  if (!outage_ || !spec().retries(error)) routed_lock().notify(event);
  if (spec().retries(error)) return retry_later(error);

  // OnUnavailable::proceed is for outages, not for a wrong configuration.
  if (lists_differ || spec().options.on_unavailable != OnUnavailable::proceed) {
    notify_given_up(GiveUp::unavailable);
    throw;
  }

  if (defer_outcome()) return Step::done;
  warn_of_unlocked_run(routed_lock(), error);
  proceed_unlocked(error.what());
  return Step::done;
}

/// The acquire leaves the local queue, because the threads behind it may not want to wait for the
/// server. It joins again after the next answer, unless it has an entry in the record.
SingleAcquire::Step SingleAcquire::retry_later(const Error& error) {
  if (!wait().is_over()) warn_of_outage(error);
  outage_ = std::current_exception();
  wait().has_waited_for_server = true;

  entry_ =
      joint_acquire_.is_queued() ? QueueEntryIs::kept_over_outage : QueueEntryIs::for_the_process;
  if (const auto unused = leave_local_queue())
    schedule_removal(unused->lock, unused->acquisition_id, WasStored::yes);

  const milliseconds pause = retry_backoff + random_time_below(2 * retry_backoff);
  poll_at_ = Clock::now() + pause;
  set_guarded_until(poll_at_);
  return Step::wait;
}

// Giving up

void SingleAcquire::end_as_cancelled() {
  joint_acquire_.give_up_first_home();
  notify_given_up(GiveUp::cancelled);
  raise_cancelled(routed_lock());
}

void SingleAcquire::end_as_timed_out() {
  if (outage_) {
    notify_given_up(GiveUp::unavailable);
    std::rethrow_exception(outage_);
  }
  joint_acquire_.give_up_first_home();
  joint_acquire_.shorten_unconfirmed_grants();
  notify_given_up(GiveUp::timed_out);
}

SingleAcquire::~SingleAcquire() {
  (void)detect_fork();
  if (outage_) SingleAcquire::abandon();
  joint_acquire_.give_up_first_home();
  if (const auto queue_entry = leave_local_queue()) remove_queue_entry(*queue_entry);
}

void SingleAcquire::abandon() noexcept {
  (void)detect_fork();
  joint_acquire_.give_up_first_home();
  if (const auto queue_entry = leave_local_queue()) {
    schedule_removal(queue_entry->lock, queue_entry->acquisition_id, WasStored::yes);
  }
  joint_acquire_.dequeue_async();
}

void SingleAcquire::reset_after_fork() noexcept {
  joint_acquire_.forget();
  waiter_.reset();
  is_redirected_ = false;
}

std::optional<QueueEntry> SingleAcquire::leave_local_queue() noexcept {
  if (!waiter_) return std::nullopt;

  using Outcome = LocalQueue::Waiter::Outcome;
  const bool leaves_entry = entry_ == QueueEntryIs::for_the_process;
  auto left = waiter_->dequeue(leaves_entry ? joint_acquire_.detach_queue_entry() : std::nullopt,
                               result().is_locked() ? Outcome::acquired : Outcome::gave_up);
  waiter_.reset();

  if (left.unused) schedule_removal(left.unused->lock, left.unused->acquisition_id, WasStored::yes);
  return std::move(left.queue_entry);
}

// The keys of a set, which share their first round trip

Contender* SingleAcquire::contender_to_prefetch() {
  if (spec().is_reentrant() && ReentryTable::instance().has(spec(), owner_)) return nullptr;
  // Others share the lock, so the first step joins them by a word. An `add` in advance would fail.
  if (spec().stats.had_room_for(routed_lock().item_hash(), spec().capacity)) return nullptr;
  if (uses_local_queue() && should_join_local_queue(spec(), wait())) return nullptr;
  return &joint_acquire_.contender();
}

Contender* SingleAcquire::prefetched_contender() noexcept {
  (void)detect_fork();
  return joint_acquire_.has_prefetched_response() ? &joint_acquire_.contender() : nullptr;
}

}  // namespace memcachedlock::detail
