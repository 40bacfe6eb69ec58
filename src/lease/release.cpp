// Releases a lock: to the next thread, to the next process, or after LockOptions::at_least.
#include <algorithm>
#include <exception>
#include <utility>

#include "base/event_buffer.hpp"
#include "base/text.hpp"
#include "entry/cleanup_queue.hpp"
#include "lease/hand_over.hpp"
#include "lease/single_lease.hpp"
#include "memcachedlock/error.hpp"
#include "platform/process.hpp"
#include "platform/thread_guards.hpp"
#include "waiting/local_queue.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

void SingleLease::unlock() { (void)leave(true, !may_defer_check(lock_at().server(), 1)); }

SingleLease::Leaving SingleLease::leave(bool may_keep, bool awaits) {
  Leaving leaving;
  if (generation_ != process_generation()) return leaving;  // the parent's
  const NoCancellation meanwhile;
  const KeepErrno unchanged;
  const EventBuffer late;
  {
    const MutexLock lock(mutex_);
    leaving = begin_release(may_keep);
    try {
      if (leaving.keeps) {
        const bool is_ours = entries_.renew(lease_to_keep(), true) == Renewed::done;
        leaving.outcome = is_ours ? Release::released : Release::lost;
      } else {
        bool has_left = false;
        // While the server list changes, there may be two entries, which can't be handed over.
        if (leaving.in_time && leaving.was_held && entries_.is_single()) {
          HeldEntry& own = entries_.first().own;
          const MutexLock own_lock(own.mutex);
          leaving.passed = hand_over(own, cohort_);
          has_left = leaving.passed || (!awaits && own.send_release());
        }
        // The entry is removed even if the lease is over, so that waiters need not wait longer.
        leaving.outcome = has_left ? Release::released : entries_.leave();
      }
    } catch (const std::exception& error) {  // also if there is no memory
      leaving.outcome = Release::unavailable;
      leaving.failure = text_of([&] { return error.what(); });
    }
    end_release(leaving);
  }
  report(leaving);
  return leaving;
}

SingleLease::Leaving SingleLease::begin_release(bool may_keep) {
  Leaving leaving;
  leaving.in_time = owns();
  leaving.keeps = may_keep && leaving.in_time && left_to_keep().count() > 0;
  // If the key is kept, its entries must count as held until the reservation is written.
  leaving.was_held = state_.exchange(leaving.keeps ? State::reserved : State::over) == State::held;
  if (!leaving.was_held) {
    leaving.keeps = false;
    state_.store(State::over);
  } else if (leaving.in_time) {
    entries_.first().own.note_hold();
  }
  is_kept_.store(leaving.keeps);
  return leaving;
}

void SingleLease::end_release(Leaving& leaving) {
  const bool may_be_kept = leaving.outcome == Release::unavailable && left_to_keep().count() > 0;
  if (leaving.keeps && (leaving.outcome == Release::released || may_be_kept)) return keep();
  is_kept_.store(false);
  state_.store(State::over);
  // Frees the key before the lease ends.
  if (leaving.outcome == Release::unavailable) entries_.drop_all();
  if (!leaving.in_time || !leaving.was_held) leaving.outcome = Release::lost;
}

void SingleLease::report(const Leaving& leaving) {
  const Release outcome = leaving.outcome;
  lock_at().server().note_release();
  if (!leaving.passed) LocalQueue::wake(spec());
  if (!is_kept_.load()) {
    entries_.stop();
    watch_.stop();
  }
  if (outcome == Release::lost) {
    entries_.drop_others();
    return announce_loss();
  }
  if (outcome == Release::unavailable) {
    notify(lock_at(), EventKind::unavailable, {}, leaving.failure);
  }
  notify(lock_at(), EventKind::released, Clock::now() - entries_.first().own.since,
         outcome == Release::unavailable ? "unavailable" : "", outcome);
}

Clock::time_point SingleLease::kept_until() const {
  return acquired_at_.load() + spec().options.at_least;
}

milliseconds SingleLease::left_to_keep() const {
  if (spec().options.at_least.count() == 0) return milliseconds(0);
  const auto left = kept_until() - Clock::now();
  return std::max(std::chrono::ceil<milliseconds>(left), milliseconds(0));
}

/// Returns the lease that keeps the key for the rest of the minimum lock time. A second is added,
/// because the answer may take that long. If the process ends meanwhile, the key is free that much
/// later. The lease must not be longer than those that the server knows.
milliseconds SingleLease::lease_to_keep() const {
  constexpr milliseconds longer{1'000};
  const milliseconds known = entries_.first().own.lease.load();
  return std::min(left_to_keep() + longer, std::max(known, spec().options.timeout));
}

void SingleLease::keep() {
  state_.store(State::reserved);
  entries_.stop();
  watch_.stop();
  entries_.first().lapse_at(kept_until());
}

bool SingleLease::release_async() {
  class ReleaseTask final : public Scheduler::Task {
   public:
    explicit ReleaseTask(std::shared_ptr<SingleLease> holding) : holding_(std::move(holding)) {}
    /// Releases that are due meanwhile share a slow failure.
    std::optional<Scheduler::Times> run(milliseconds /*limit*/) override {
      const auto holding = std::exchange(holding_, nullptr);
      const FailFastScope scope(due_, QueueKind::one_thread);
      (void)holding->release();
      return std::nullopt;
    }
    void on_stop() override { (void)run({}); }

   private:
    std::shared_ptr<SingleLease> holding_;
    const Clock::time_point due_ = Clock::now();
  };
  const KeepErrno unchanged;
  const auto now = Clock::now();
  try {
    return lock_at().server().acquiring().schedule(
        std::make_shared<ReleaseTask>(shared_from_this()), {now - std::chrono::hours(1), now});
  } catch (const std::exception&) {
    return false;
  }
}

void SingleLease::remove_now() noexcept {
  const EventBuffer late;
  if (generation_ != process_generation()) return;  // the parent's
  entries_.drop_others();
  entries_.stop();
  watch_.stop();
  {
    const MutexLock lock(mutex_);
    state_.store(State::over);
    entries_.first().own.remove();
  }
  LocalQueue::wake(spec());
}

void SingleLease::remove_async() noexcept {
  if (generation_ != process_generation()) return;  // the parent's
  state_.store(State::over);
  entries_.drop_all();
  entries_.stop();
  watch_.stop();
  LocalQueue::wake(spec());
}

}  // namespace memcachedlock::detail
