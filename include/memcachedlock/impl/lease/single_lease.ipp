// A held key, from its grant to its release (PROTOCOL.md, "Extend and release").
//
// release() gets the keys of one server, and so usually one. stop_holding() ends the lease in this
// process. remove_or_hand_over() then passes the lock to a waiting thread, or lets the HeldEntry
// remove itself from memcached (entry/held_entry.ipp). conclude_release() reports the outcome.
//
// The sections after that are for options: a minimum lock time, extensions, and reservations.
#include "single_lease.hpp"

#include <algorithm>
#include <cassert>
#include <utility>
#include <vector>

#include "../base/event_buffer.hpp"
#include "../base/failure.hpp"
#include "../base/parallel.hpp"
#include "../base/text.hpp"
#include "../entry/cleanup_queue.hpp"
#include "../entry/removal.hpp"
#include "../server/markers.hpp"
#include "../server/metadata_store.hpp"
#include "../waiting/local_queue.hpp"
#include "../waiting/start_order.hpp"
#include "hand_over.hpp"
#include "retry_task.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

SingleLease::SingleLease(Granted&& granted)
    : KeyLease(granted.lock), cohort_(granted.cohort), entries_(*this, std::move(granted)) {}

void SingleLease::add(Granted&& second) {
  first_entry().fence = entries_.add(std::move(second)).own.fence;
}

std::map<std::string, FencingToken> SingleLease::fencing_tokens() const {
  return {{spec().key.given(), only_token()}};
}

void SingleLease::watch_for_restarts() noexcept {
  entries_.for_each([](RenewedEntry& one) { one.watched.begin(); });
}

void SingleLease::start_renewal() {
  if (state() != State::held || is_inherited()) return;
  entries_.for_each([](RenewedEntry& one) { one.start(); });
  if (renewal_policy().is_renewed()) start_watchdog();
}

void SingleLease::stop_background_work() noexcept {
  entries_.stop_renewal();
  stop_watchdog();
  if (has_timer_.exchange(false))
    routed_lock().server().renewal_scheduler().cancel({shared(), &timer_});
}

// Release

void SingleLease::release(std::span<ReleaseCall> calls, ReleaseOptions options) noexcept {
  assert(options.await != Await::never);
  const EventBuffer buffer;

  // If unlock() does not wait for the answer, a background thread must check the removal later.
  const Server& server = calls.front().replica->routed_lock().server();
  if (options.await == Await::if_contended && !may_defer_check(server, calls.size()))
    options.await = Await::always;

  for (ReleaseCall& call : calls) call.replica->stop_holding(call, options);

  // These two set the outcome of each key that they deal with. One or two keys are released one by
  // one, which takes no longer and shows how each ended.
  keep_for_at_least(calls);
  if (calls.size() > 2) remove_in_shared_requests(calls, options.await);

  for (ReleaseCall& call : calls) {
    if (!call.outcome) call.replica->remove_or_hand_over(call, options.await);
    call.replica->conclude_release(call);
  }
  retry_at_least(calls);
}

/// Changes the state before any request, so that no renewal begins any more. A renewal after the
/// release would report a loss, or restore the entry after a restart.
void SingleLease::stop_holding(ReleaseCall& call, ReleaseOptions options) {
  const MutexLock lock(mutex_);
  const bool is_in_time = is_held();
  const bool has_at_least = options.honor_at_least && spec().options.at_least.count() > 0;
  const bool keeps = has_at_least && Clock::now() < at_least_end();

  // The thread that reports losses may change the state at the same time, and a loss is final.
  State held = State::held;
  call.was_held =
      is_in_time && state_.compare_exchange_strong(held, keeps ? State::reserved : State::ended);
  call.had_lapsed = renewal_policy().is_provisional() && Clock::now() >= valid_until();
  call.should_keep = call.was_held && keeps;
  is_kept_for_at_least_.store(call.should_keep);

  if (call.was_held) {
    first_entry().note_hold();
  } else {
    state_.store(State::ended);
  }
}

void SingleLease::remove_or_hand_over(ReleaseCall& call, Await await) noexcept try {
  const MutexLock lock(mutex_);

  // Two short cuts for a lease that still runs. While the server list changes, there may be two
  // entries, which take neither.
  if (call.was_held && entries_.is_single()) {
    HeldEntry& own = first_entry();
    const MutexLock own_lock(own.mutex);
    call.is_handed_over = hand_over(own, renewal_policy(), cohort_);
    const bool may_skip_response = !call.is_handed_over && await == Await::if_contended;
    const bool is_sent = may_skip_response && own.send_release();
    if (call.is_handed_over || is_sent) {
      call.outcome = Release::released;
      return;
    }
  }

  // This leads to HeldEntry::release(). The entry is removed even if the lease is over, so that
  // waiters need not wait longer. That can't harm the next holder, whose entry has another id.
  call.outcome = entries_.release(call.was_held);
} catch (const std::exception& error) {  // also if there is no memory
  call.outcome = Release::unavailable;
  call.error = text_or_oom([&] { return error.what(); });
}

void SingleLease::conclude_release(ReleaseCall& call) {
  assert(call.outcome && state() != State::held);
  stop_background_work();

  // The timer frees a kept key when `at_least` ends. A reservation that was not answered may have
  // arrived, so it gets the timer too.
  const bool may_be_reserved =
      call.outcome == Release::unavailable && Clock::now() < at_least_end();
  if (call.should_keep && (call.outcome == Release::released || may_be_reserved)) {
    start_reservation_timer(at_least_end());
  } else {
    is_kept_for_at_least_.store(false);
    state_.store(State::ended);
    if (call.outcome == Release::unavailable) entries_.remove_all_async();
  }

  // If the lease had ended, the work was not protected to its end, even if the entry was still
  // there. After a lapse, only an answer shows that no other client has had the key.
  const bool may_have_been_passed = call.had_lapsed && call.outcome == Release::unavailable;
  if (!call.was_held || may_have_been_passed) call.outcome = Release::lost;
  routed_lock().server().note_release();
  if (!call.is_handed_over) LocalQueue::wake(spec());

  if (call.outcome == Release::lost) {
    entries_.remove_others_async();
    return announce_loss();
  }
  if (call.outcome == Release::unavailable) {
    notify(routed_lock(), {.kind = EventKind::unavailable, .detail = call.error});
  }
  notify_released(call.outcome.value_or(Release::unavailable));
}

// Releases that nobody waits for

bool SingleLease::release_async(ReleaseOptions options) noexcept {
  class ReleaseTask final : public Scheduler::Task {
   public:
    ReleaseTask(std::shared_ptr<SingleLease> lease, ReleaseOptions release_options)
        : options_(release_options) {
      options_.await = Await::always;
      if (const RoutedLock& lock = lease->routed_lock(); !lock.is_skipped())
        ticket_.emplace(std::span(&lock.spec(), 1), lock.server());
      call_.replica = std::move(lease);
    }
    /// Releases that are due meanwhile share a slow failure.
    std::optional<Scheduler::Times> run(milliseconds /*limit*/) override {
      const FailFastScope scope(due_);
      release({&call_, 1}, options_);
      if (options_.warn_of_loss) call_.replica->warn_if_lost();
      ticket_.reset();
      return std::nullopt;
    }
    void on_stop() override { (void)run({}); }

   private:
    ReleaseOptions options_;
    ReleaseCall call_;
    std::optional<StartTicket> ticket_;
    const Clock::time_point due_ = Clock::now();
  };
  try {
    return routed_lock().server().acquire_scheduler().schedule(
        std::make_shared<ReleaseTask>(shared(), options), Scheduler::Times::high_priority());
  } catch (const std::exception&) {
    return false;
  }
}

void SingleLease::remove_now() noexcept {
  if (is_inherited()) return;
  const EventBuffer buffer;
  entries_.remove_others_async();
  stop_background_work();
  {
    const MutexLock lock(mutex_);
    state_.store(State::ended);
    first_entry().remove_now();
  }
  LocalQueue::wake(spec());
}

void SingleLease::remove_async() noexcept {
  if (is_inherited()) return;
  state_.store(State::ended);
  entries_.remove_all_async();
  stop_background_work();
  LocalQueue::wake(spec());
}

// The release of many keys

bool SingleLease::may_share_removal(const ReleaseCall& call, Await await) {
  if (call.outcome || !call.was_held || !entries_.is_single()) return false;
  HeldEntry& own = first_entry();
  const MutexLock lock(own.mutex);
  if (await == Await::if_contended && own.may_send_release()) return false;  // needs no round trip
  return own.is_alone() && !LocalQueue::has(spec());
}

/// Calls that this leaves without an outcome follow one by one.
void SingleLease::remove_in_shared_requests(std::span<ReleaseCall> calls, Await await) noexcept {
  std::vector<ReleaseCall*> sharing;
  try {
    for (ReleaseCall& call : calls) {
      if (call.replica->may_share_removal(call, await)) sharing.push_back(&call);
    }
  } catch (const std::bad_alloc&) {
    return;
  }
  for_each_chunk(sharing, Server::max_locks, [](std::span<ReleaseCall*> part) {
    std::array<HeldEntry*, Server::max_locks> entries{};
    std::array<std::optional<Release>, Server::max_locks> outcomes;
    for (std::size_t at = 0; at < part.size(); ++at)
      entries[at] = &part[at]->replica->first_entry();
    try {
      release_together(std::span(entries).first(part.size()), outcomes);
    } catch (const std::exception& error) {
      for (std::size_t at = 0; at < part.size(); ++at) {
        if (!outcomes[at]) outcomes[at] = Release::unavailable;
        part[at]->error =
            text_or_oom([&] { return message_for(part[at]->replica->spec().key.text(), error); });
      }
    }
    for (std::size_t at = 0; at < part.size(); ++at) part[at]->outcome = outcomes[at];
  });
}

// The restart guard of an inner level (PROTOCOL.md, "Rules of restarts")

bool SingleLease::lacks_guard_of(const LockSpec& inner) const noexcept {
  return inner.options.restart_guard != RestartGuard::off && spec().type == LockType::zlock &&
         !entries_.first().own.may_reclaim.load();
}

std::optional<Admission> SingleLease::admit(const LockSpec& inner) {
  // Nobody has watched the server so far. The watch will notice only a recent loss within the
  // pause.
  constexpr milliseconds recent{300};
  const bool may_have_missed_loss = Clock::now() - renewal_policy().since() > recent;

  Admission admission{.is_admitted = true};
  entries_.for_each([&](RenewedEntry& one) {
    if (!admission.is_admitted || was_lost()) return;
    Server& server = one.own.lock.server();
    const Key& key = spec().key;
    if (may_have_missed_loss && id_of(server.read(key).metadata) != one.own.home.metadata().id)
      return mark_lost();

    admission =
        spec().cluster->prepare(server, key, inner.options.timeout, inner.options.restart_guard);
    if (admission.is_admitted && !write_granted_marker(server, key.text(), admission)) mark_lost();
  });
  return was_lost() ? std::nullopt : std::optional(admission);
}

void SingleLease::adopt_guard() noexcept {
  first_entry().may_reclaim.store(true);  // later entries inherit it, even if this one is dropped
  entries_.for_each([](RenewedEntry& one) { one.own.may_reclaim.store(true); });
  watch_for_restarts();
}

// Minimum lock time

/// Reserves the keys for what is left of LockOptions::at_least. A second is added, because the
/// answer may take that long. If the process ends meanwhile, the key is free that much later.
void SingleLease::keep_for_at_least(std::span<ReleaseCall> calls) noexcept {
  const auto fail = [](ReleaseCall& call, const std::exception& error) {
    call.outcome = Release::unavailable;
    call.error = text_or_oom([&] { return error.what(); });
  };
  std::vector<RenewalCall> renewals;
  for (std::size_t at = 0; at < calls.size(); ++at) {
    if (!calls[at].should_keep) continue;
    const SingleLease& lease = *calls[at].replica;
    const auto left = std::max(std::chrono::ceil<milliseconds>(lease.at_least_end() - Clock::now()),
                               milliseconds(0));
    try {
      RenewalCall& renewal = renewals.emplace_back();
      renewal.replica = calls[at].replica;
      renewal.key = at;
      renewal.length = std::min<milliseconds>(
          left + std::chrono::seconds(1),
          std::max(lease.renewal_policy().length(), lease.spec().options.at_least));
    } catch (const std::bad_alloc& error) {
      fail(calls[at], error);
    }
  }
  if (renewals.empty()) return;

  const auto began = Clock::now();
  renew(renewals, RenewalKind::reservation);
  for (const RenewalCall& renewal : renewals) {
    try {
      if (renewal.error) std::rethrow_exception(renewal.error);
      // The entry may be missing only because its reservation is over.
      if (!renewal.is_renewed && Clock::now() - began >= renewal.length)
        throw Unavailable("no response within the minimum lock time");
      calls[renewal.key].outcome = renewal.is_renewed ? Release::released : Release::lost;
    } catch (const std::exception& error) {
      fail(calls[renewal.key], error);
    }
  }
}

/// Whether the key is kept for LockOptions::at_least by a lease that ends too early.
bool SingleLease::needs_reservation() const {
  return is_kept_for_at_least_.load() && state() == State::reserved &&
         valid_until() < at_least_end();
}

/// Repeats the reservations that were not answered, in the background, while their leases run.
void SingleLease::retry_at_least(std::span<const ReleaseCall> calls) noexcept {
  const auto has_failed = [](const ReleaseCall& call) {
    return call.outcome == Release::unavailable && call.replica->needs_reservation();
  };
  try {
    std::vector<ReleaseCall> failed;
    std::ranges::copy_if(calls, std::back_inserter(failed), has_failed);
    if (failed.empty()) return;

    Server& server = calls.front().replica->routed_lock().server();
    const auto task = std::make_shared<RetryTask>(
        server.address(), [open = std::move(failed)](bool has_time) mutable {
          const EventBuffer buffer;
          std::erase_if(open,
                        [](const ReleaseCall& call) { return !call.replica->needs_reservation(); });
          for (ReleaseCall& call : open)
            call.should_keep = has_time && Clock::now() < call.replica->valid_until();
          keep_for_at_least(open);
          std::erase_if(open, [](const ReleaseCall& call) {
            if (call.should_keep && call.outcome == Release::unavailable) return false;
            if (call.outcome != Release::released) call.replica->warn_of_early_end();
            return true;
          });
          return open.empty();
        });
    task->start_in(server.acquire_scheduler());
  } catch (const std::exception&) {  // no thread, or no memory
    for (const ReleaseCall& call : calls) {
      if (has_failed(call)) call.replica->warn_of_early_end();
    }
  }
}

void SingleLease::warn_of_early_end() const noexcept {
  routed_lock().warn(
      WarningKind::early_end,
      "{} did not confirm the minimum lock time of \"{}\", so the key may become free "
      "when its lease expires, and the job may run again",
      routed_lock().server().name(), spec().key.text());
}

// Extension

void SingleLease::extend(std::span<RenewalCall> calls) noexcept {
  const EventBuffer buffer;
  renew(calls, RenewalKind::lease);
  for (RenewalCall& call : calls) {
    SingleLease& lease = *call.replica;
    if (!call.is_renewed && !call.error) lease.mark_lost();
    if (lease.state() != State::held) call.is_renewed = false;  // the watchdog may have come first
    if (lease.state() == State::lost) lease.announce_loss();
  }
}

bool SingleLease::may_renew(RenewalKind kind) const {
  return kind == RenewalKind::lease ? is_held() : state() == State::reserved;
}

/// Leases in the usual case share a request. All others follow one by one, because they may have to
/// wait for a second server.
void SingleLease::renew(std::span<RenewalCall> calls, RenewalKind kind) noexcept {
  if (calls.size() > 1) {
    for_each_chunk(calls, Server::max_locks, [&](std::span<RenewalCall> part) {
      try {
        renew_in_one_request(part, kind);
      } catch (const std::exception&) {
        for (RenewalCall& call : part) call.error = std::current_exception();
      }
    });
  }

  for (RenewalCall& call : calls) {
    if (call.is_renewed || call.error) continue;
    try {
      SingleLease& lease = *call.replica;
      const MutexLock lock(lease.mutex_);
      call.is_renewed = lease.may_renew(kind) && lease.entries_.renew(call.length, kind);
    } catch (const std::exception&) {
      call.error = std::current_exception();
    }
  }
}

void SingleLease::renew_in_one_request(std::span<RenewalCall> calls, RenewalKind kind) {
  std::vector<HeldEntry*> entries;
  for (const RenewalCall& call : calls) entries.push_back(&call.replica->first_entry());
  std::vector<Renewal> renewals;
  renewals.reserve(calls.size());
  std::vector<Renewal*> open;

  // A release changes the state before it locks the entry. So it either is seen here, or waits.
  const LockedEntries locked(entries);
  for (const RenewalCall& call : calls) {
    SingleLease& lease = *call.replica;
    const milliseconds lease_length =
        kind == RenewalKind::lease ? lease.next_lease_length() : call.length;
    const bool lengthens =
        kind == RenewalKind::lease && call.length > lease.renewal_policy().length();
    renewals.push_back(
        {&lease.entries_.first(), LeaseRenewal(lease.first_entry(), lease_length, kind)});
    if (lease.entries_.is_single() && !lengthens && lease.may_renew(kind)) {
      open.push_back(&renewals.back());
    }
  }

  renew_together(std::move(open), Server::no_limit, max_tries);
  for (std::size_t at = 0; at < calls.size(); ++at) {
    calls[at].is_renewed = renewals[at].outcome == RenewalOutcome::done;
  }
}

// Reservation

bool SingleLease::reserve(milliseconds time, std::function<void()> on_expiry) {
  const EventBuffer buffer;
  bool is_reserved = false;
  {
    const MutexLock lock(mutex_);
    // The state changes before the request, so that no renewal begins meanwhile.
    State held = State::held;
    const bool was_held = is_held() && state_.compare_exchange_strong(held, State::reserved);
    entries_.stop_renewal();
    try {
      const auto skips = spec().breaker_scope();
      routed_lock().throw_if_skipped();
      renewal_policy().lengthen(
          time);  // the owner relies on this reservation, so the servers must record it
      is_reserved = was_held && entries_.renew(time, RenewalKind::reservation);
    } catch (const std::exception&) {  // the reservation may not be there, so it does not count
    }
    if (is_reserved) {
      // This is done under the mutex, because another thread of the owner may call resume() at
      // once.
      assert(state() == State::reserved || state() == State::ended);
      on_expiry_ = std::move(on_expiry);
      stop_background_work();
      start_reservation_timer(valid_until());
    } else {
      if (was_held) state_.store(State::lost);
      entries_.remove_all_async();  // frees the key before the lease ends
    }
  }

  if (is_reserved) {
    notify(routed_lock(), {.kind = EventKind::reserved, .duration = time});
  } else if (state() == State::lost) {  // not if another thread of the owner has removed it
    announce_loss();
  }
  return is_reserved;
}

bool SingleLease::resume(milliseconds length) {
  const EventBuffer buffer;
  {
    const MutexLock lock(mutex_);
    if (state() != State::reserved || is_kept_for_at_least_.load() || is_inherited()) return false;
    const auto now = Clock::now();
    const bool is_resumed = now < valid_until() && entries_.renew(length, RenewalKind::lease);
    assert(state() != State::lost);  // a loss is final, and only a held lease can be lost
    state_.store(is_resumed ? State::held : State::ended);
    if (!is_resumed) {
      entries_.remove_all_async();  // the timer won't do it any more
      return false;
    }
  }
  resume_watchdog();
  restart_max_hold();
  return true;
}

void SingleLease::start_reservation_timer(Clock::time_point end) noexcept {
  try {
    has_timer_.store(true);
    routed_lock().server().renewal_scheduler().schedule({shared(), &timer_},
                                                        Scheduler::Times::at(end));
  } catch (const std::exception&) {  // without a thread, memcached ends the reservation
  }
}

std::optional<Scheduler::Times> SingleLease::ReservationTimer::run(milliseconds /*limit*/) {
  if (lease_.state() != State::reserved) return std::nullopt;
  const EventBuffer buffer;
  std::function<void()> on_expiry;
  {
    const MutexLock lock(lease_.mutex_);
    const auto end =
        lease_.is_kept_for_at_least_.load() ? lease_.at_least_end() : lease_.valid_until();
    State reserved = State::reserved;
    if (lease_.state() == reserved && Clock::now() < end) return Scheduler::Times::at(end);
    if (!lease_.state_.compare_exchange_strong(reserved, State::ended)) return std::nullopt;
    on_expiry = std::move(lease_.on_expiry_);
    lease_.entries_.remove_all_async();
  }
  try {
    if (on_expiry) on_expiry();
  } catch (const std::exception&) {  // without memory, the owner finds later that it has ended
  }
  return std::nullopt;
}

/// Removes an owner's reservation when the process ends. A key that is kept for `at_least` stays.
/// The function that called exit() may have locked the mutex, so this does not wait for it.
void SingleLease::ReservationTimer::on_stop() {
  if (lease_.is_kept_for_at_least_.load() || lease_.is_inherited() || !lease_.mutex_.try_lock())
    return;
  State reserved = State::reserved;
  const bool ends = lease_.state_.compare_exchange_strong(reserved, State::ended);
  lease_.mutex_.unlock();
  if (!ends) return;
  lease_.entries_.for_each(
      [](RenewedEntry& one) { remove_entry_at_exit(one.own.lock, one.own.acquisition_id); });
}

}  // namespace memcachedlock::detail
