#include "acquire/single_acquire.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <system_error>
#include <utility>
#include <variant>

#include "base/event_buffer.hpp"
#include "base/failure.hpp"
#include "base/parallel.hpp"
#include "entry/cleanup_queue.hpp"
#include "entry/renewal_threads.hpp"
#include "lease/reentry_table.hpp"
#include "platform/thread_guards.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

/// Whether an acquire should join the local queue first, because others hold or want the lock. A
/// request would fail or jump the queue. Many threads that begin at once would also need a
/// connection each.
bool should_join_local_queue(const LockSpec& spec) {
  const KeyStats& history = spec.history;
  return LocalQueue::has(spec) || history.contended() ||
         (spec.capacity == exclusive && history.has_request());
}

/// Makes the holding of a lock that was granted at one or two servers. Starts its renewal if the
/// options ask for it, or if the lease is not confirmed yet.
std::shared_ptr<SingleLease> hold(Granted first, std::optional<Granted> second) {
  const LockAt lock = first.lock;
  const bool renews = lock->options.renew || !first.confirmed;
  std::shared_ptr<SingleLease> holding;
  try {
    holding = std::make_shared<SingleLease>(std::move(first));
    if (second) holding->add(std::move(*second));
    if (renews) holding->start_renewal();
    return holding;
  } catch (const std::exception& error) {  // no memory, or no thread
    // A grant without a token has become part of the holding. NOLINTBEGIN(*-use-after-move)
    if (!first.acquisition_id.empty()) first.remove_async();
    if (second && !second->acquisition_id.empty()) second->remove_async();
    // NOLINTEND(*-use-after-move)
    if (holding) holding->remove_now();
    const auto* const no_thread = dynamic_cast<const std::system_error*>(&error);
    if (no_thread != nullptr) raise_no_thread(lock, *no_thread);
    throw;
  }
}

}  // namespace

SingleAcquire::SingleAcquire(const SharedSpec& spec, Hold& hold, Waiting how,
                             std::optional<std::chrono::nanoseconds> limit,
                             std::function<void()> wake)
    : hold_(hold),
      how_(how),
      owner_(hold.owner_for(*spec, how == Waiting::event_loop)),
      wake_(std::move(wake)),
      at_homes_(spec, spec->reenters() ? owner_ : OwnerId::this_thread(),
                how == Waiting::event_loop ? thread_label() : std::string(), how, wake_),
      notices_(at_homes_.lock(), hold),
      deadline_(limit ? std::optional(notices_.started() + *limit) : std::nullopt),
      backoff_(spec->options) {
  set_memory_aside();
}

SingleAcquire::~SingleAcquire() {
  (void)notice_fork();
  at_homes_.give_up_first_home();
  if (const auto queue_entry = leave_local_queue()) leave_queue_entry(*queue_entry);
}

bool SingleAcquire::uses_local_queue() const {
  return how_ != Waiting::nothing &&
         (!spec().reenters() || spec().options.owner == OwnerId::this_thread());
}

std::optional<Clock::time_point> SingleAcquire::step(bool cancelled) {
  const NoCancellation meanwhile;  // pthread_cancel() takes effect while the thread sleeps
  (void)notice_fork();
  std::optional<Clock::time_point> next;
  {
    const EventBuffer late;  // delays observers until the step is done, as they may fork
    std::optional<FailFastScope> scope;
    if (how_ == Waiting::event_loop) {
      scope.emplace(due_, QueueKind::one_thread);
    } else if (waiter_) {
      scope.emplace(due_, QueueKind::local_queue);
    }
    next = turn(cancelled);
  }
  return notice_fork() ? Clock::now() : next;
}

/// An observer may fork, and return in the child. Entries and locks of the acquire belong to the
/// parent, and so do the threads that would wake this one.
bool SingleAcquire::notice_fork() noexcept {
  if (generation_ == process_generation()) return false;
  generation_ = process_generation();
  at_homes_.forget();
  waiter_.reset();
  goes_on_ = false;
  if (std::exchange(acquired_, false)) hold_.leave_to_parent();
  return true;
}

std::optional<Clock::time_point> SingleAcquire::turn(bool cancelled) {
  const bool is_notified = at_homes_.is_notified();
  if (waiter_ && !goes_on_) {  // the thread has slept since the last step
    std::optional<Handoff> handoff;
    const bool is_queued = at_homes_.has_first_home() || at_homes_.is_queued();
    const bool ends = cancelled || is_notified;
    if (const auto until = waiter_->sleep_until_woken(deadline_, ends, is_queued, handoff))
      return until;
    if (handoff) {
      GivenLock given(at_homes_.lock().spec(), *std::move(handoff));
      if (attempt(&given)) return std::nullopt;
    }
  }
  if (cancelled) {
    at_homes_.give_up_first_home();
    notices_.notify_given_up(GiveUp::cancelled);
    const std::string& key = spec().key.text();
    throw Cancelled(fmt::format("waiting for \"{}\" was cancelled", key), key, server().name());
  }
  if (is_notified && waiter_) waiter_->poll_after({});
  // Outside the local queue, no other thread watches the clock for this one.
  const auto next_check = [&] {
    const auto next = std::min<Clock::time_point>(again_, Clock::now() + max_sleep);
    return deadline_ ? std::min(next, *deadline_) : next;
  };
  const bool is_early = !waiter_ && !is_notified && !goes_on_ && Clock::now() < again_;
  if (is_early && !is_late()) return next_check();
  if (is_my_turn() && attempt(nullptr)) return std::nullopt;
  if (!goes_on_ && is_late()) {
    at_homes_.give_up_first_home();
    at_homes_.limit_grants();
    notices_.notify_given_up(GiveUp::timed_out);
    return std::nullopt;
  }
  due_ = goes_on_ || waiter_ ? Clock::now() : next_check();
  return due_;
}

bool SingleAcquire::is_my_turn() {
  if (std::exchange(goes_on_, false)) return true;
  // A thread may ask once more after its deadline. An acquire for an event loop may not, because
  // its background thread has others to serve. It asks late only if it has not asked yet, and by at
  // most `operation_timeout`. A try_lock() always asks once.
  if (how_ == Waiting::event_loop && is_late()) {
    const bool is_overdue =
        *deadline_ > notices_.started() &&
        Clock::now() >= *deadline_ + spec().cluster->options().operation_timeout;
    if (is_overdue || asked_at_ != Clock::time_point{}) return false;
  }
  if (!waiter_) return true;
  if (!waiter_->may_poll()) return false;
  if (at_homes_.has_first_home()) return true;
  if (auto queue_entry = waiter_->take_queue_entry())
    at_homes_.take_queue_entry(*std::move(queue_entry));
  return true;
}

bool SingleAcquire::may_ask_ahead() const {
  if (acquired_ || waiter_ || at_homes_.has_first_home()) return false;
  if (spec().reenters() && ReentryTable::instance().has(spec(), owner_)) return false;
  // Others share the lock, so ask() will join them by a word. An `add` in advance would fail.
  if (spec().history.had_room_for(at_homes_.lock().item_hash(), spec().capacity)) return false;
  return !uses_local_queue() || !should_join_local_queue(spec());
}

void SingleAcquire::prefetch(const std::vector<SingleAcquire*>& all) {
  GroupedBy<Server, Contender*> by_server;
  for (SingleAcquire* one : all) {
    if (one->may_ask_ahead())
      group_of(one->server(), by_server).push_back(&one->at_homes_.contender());
  }
  for (auto& [server, contenders] : by_server) {
    const bool is_answered = Contender::prefetch(*server, contenders);
    const bool is_in_vain =
        !is_answered && all.front()->spec().options.on_unavailable == OnUnavailable::fail;
    if (is_in_vain) return;
  }
}

void SingleAcquire::drop_answers(const std::vector<SingleAcquire*>& all) noexcept {
  try {
    GroupedBy<Server, Contender*> by_server;
    for (SingleAcquire* one : all) {
      (void)one->notice_fork();
      if (one->at_homes_.has_answer()) {
        group_of(one->server(), by_server).push_back(&one->at_homes_.contender());
      }
    }
    for (auto& [server, contenders] : by_server) {
      for_each_part(contenders, Server::max_locks,
                    [&at = *server](const auto part) { Contender::drop_prefetched(at, part); });
    }
  } catch (const std::exception&) {  // no memory: the destructors do it in the background
  }
}

/// Calls ask(), and reports its errors to the observer.
bool SingleAcquire::attempt(GivenLock* given) {
  const bool proceeds = spec().options.on_unavailable == OnUnavailable::proceed;
  const auto refuse = [&](const Error& error) {
    at_homes_.give_up_first_home();
    notices_.notify_end(EventKind::given_up, error.what(), GiveUp::refused);
  };
  try {
    return ask(given);
  } catch (const ServersDiffer& error) {
    // OnUnavailable::proceed is for outages, not for a wrong configuration.
    report_failure(error);
    if (proceeds) notices_.notify_given_up(GiveUp::unavailable);
    throw;
  } catch (const SlotsDiffer& error) {
    refuse(error);
    throw;
  } catch (const WouldDeadlock& error) {
    refuse(error);
    throw;
  } catch (const Unavailable& error) {
    report_failure(error);
    if (!proceeds) throw;
    proceed_unlocked(error.what());
  } catch (const ServerError& error) {
    report_failure(error);
    if (!proceeds) throw;
    proceed_unlocked(error.what());
  }
  return true;
}

bool SingleAcquire::ask(GivenLock* given) {
  const bool has_answer = at_homes_.has_answer();
  if (!has_answer) {
    const Reentry how = reenter();
    if (how == Reentry::busy) return pause_for(milliseconds(1));
    if (how == Reentry::inside) return true;
  }
  if (!waiter_ && uses_local_queue() && !has_answer && should_join_local_queue(spec())) {
    waiter_.emplace(at_homes_.lock_request(), wake_);
    if (!waiter_->may_poll()) {
      notices_.notify_contended();
      return false;
    }
  }
  guarded_until_ = {};
  if (given == nullptr) asked_at_ = Clock::now();
  const bool may_queue = how_ != Waiting::nothing && (waiter_ || !uses_local_queue());
  const auto until = may_queue ? deadline_.value_or(Clock::time_point::max()) : Contender::never;
  KeyStats& history = spec().history;
  for (;; given = nullptr) {
    if (!waiter_) history.note_request(true);
    auto result =
        given != nullptr ? at_homes_.receive(*given) : at_homes_.ask(until, uses_local_queue());
    if (!waiter_) history.note_request(false);  // after an error, the note expires in 1 s
    if (const auto ended = act_on(std::move(result))) return *ended;
  }
}

bool SingleAcquire::pause_for(Clock::duration time) {
  again_ = Clock::now() + time;
  if (waiter_) waiter_->poll_after(time);
  return false;
}

std::optional<bool> SingleAcquire::act_on(AcquireAtHomes::Result result) {
  if (auto* const held = std::get_if<AcquireAtHomes::Held>(&result)) {
    return begin_holding(std::move(*held));
  }
  if (const auto* const guarded = std::get_if<Contender::Guarded>(&result)) {
    // The restart guard may not hold back others in the local queue.
    if (const auto queue_entry = leave_local_queue()) leave_queue_entry(*queue_entry);
    again_ = guarded_until_ = guarded->until;
    return false;
  }
  if (const auto* const later = std::get_if<Contender::PauseFirst>(&result)) {
    if (deadline_ && later->until >= *deadline_) return std::nullopt;  // no time for a pause
    return pause_for(later->until - Clock::now());
  }
  if (const auto* const busy = std::get_if<AcquireAtHomes::Busy>(&result)) {
    notices_.notify_contended();
    return pause_for(busy->pause);
  }
  if (std::holds_alternative<AcquireAtHomes::RetryNow>(result)) {
    goes_on_ = true;
    return false;
  }
  back_off(std::get<Contender::Contended>(result).contention);
  return false;
}

bool SingleAcquire::begin_holding(AcquireAtHomes::Held held) {
  const auto holding = hold(std::move(held.first), std::move(held.second));
  auto entered = holding;
  OwnerId by;
  try {
    by = owner_;
    if (spec().reenters()) entered = ReentryTable::instance().put(by, holding);
  } catch (...) {  // no memory
    holding->remove_async();
    throw;
  }
  const bool is_new = entered == holding;
  if (!is_new) {  // another thread of the owner got the lock meanwhile
    holding->remove_now();
    renew_as_asked(*entered, spec().options);
  }
  hold_.take(std::move(entered), std::move(by), how_ == Waiting::event_loop);
  acquired_ = true;
  if (is_new) {
    notices_.notify_end(EventKind::acquired);
  } else {
    notices_.notify_given_up(GiveUp::entered);
  }
  return true;
}

/// Returns `inside` if the owner holds the lock already, or had it reserved.
SingleAcquire::Reentry SingleAcquire::reenter() {
  if (!spec().reenters()) return Reentry::none;
  OwnerId by = owner_;  // copied before the level is counted, as that may throw
  auto [inside, is_reserved, is_busy, is_lost] = ReentryTable::instance().enter(spec(), by);
  if (is_busy) return Reentry::busy;
  if (is_lost) {
    const LeaseLost error = lost_further_out(at_homes_.lock());
    // A ZLock may go on unlocked, because the store behind it refuses conflicting writes.
    if (spec().type == LockType::zlock) {
      proceed_unlocked(error.what(), std::move(inside));
      return Reentry::inside;
    }
    notices_.notify_given_up(GiveUp::lost);
    throw error;
  }
  if (is_reserved) inside = take_up(spec(), by, inside);
  if (!inside) return Reentry::none;
  renew_as_asked(*inside, spec().options);
  hold_.take(std::move(inside), std::move(by), how_ == Waiting::event_loop);
  acquired_ = true;
  if (is_reserved) {
    notices_.notify_end(EventKind::acquired);
  } else if (notices_.is_contended()) {
    notices_.notify_given_up(GiveUp::entered);
  }
  return Reentry::inside;
}

void SingleAcquire::back_off(const Contention& contention) {
  notices_.notify_contended();
  if (uses_local_queue() && !waiter_) {  // only its first waiter may join the lock's queue
    waiter_.emplace(at_homes_.lock_request(), wake_);
    (void)pause_for({});
  } else {
    (void)pause_for(backoff_.after(contention, Clock::now()));
  }
}

void SingleAcquire::report_failure(const Error& error) {
  at_homes_.give_up_first_home();
  const bool differs = is_a<ServersDiffer>(error);
  notices_.report_error(differs ? EventKind::servers_differ : EventKind::unavailable, error.what());
  if (spec().options.on_unavailable == OnUnavailable::fail) {
    notices_.notify_given_up(GiveUp::unavailable);
  }
}

void SingleAcquire::proceed_unlocked(const char* why, std::shared_ptr<SingleLease> outer) {
  hold_.take_unprotected(owner_, std::move(outer));
  acquired_ = true;
  notices_.notify_end(EventKind::proceeded_unlocked, why);
}

std::optional<QueueEntry> SingleAcquire::leave_local_queue() noexcept {
  if (!waiter_) return std::nullopt;
  auto left = waiter_->leave(at_homes_.give_queue_entry(), acquired_ && hold_.unprotected == 0);
  waiter_.reset();
  if (left.unused) schedule_removal(left.unused->lock, left.unused->acquisition_id, WasStored::yes);
  return std::move(left.queue_entry);
}

void SingleAcquire::abandon() noexcept {
  at_homes_.give_up_first_home();
  if (const auto queue_entry = leave_local_queue()) {
    schedule_removal(queue_entry->lock, queue_entry->acquisition_id, WasStored::yes);
  }
  at_homes_.dequeue_async();
}

void SingleAcquire::give_up(GiveUp reason) {
  abandon();
  if (notices_.is_contended()) notices_.notify_given_up(reason);
}

}  // namespace memcachedlock::detail
