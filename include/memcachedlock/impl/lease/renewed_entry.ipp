// When a lease is renewed in the background, and so how the short lease of with_zlock() grows.
//
// After a third of the lease, the server's renewing thread calls run_batch(). begin() locks each
// entry that is due, and takes the new length from RenewalPolicy::next_length(). renew_together()
// sends the requests. end() sets the next time and unlocks the entry, and report() calls the
// observer.
#include "renewed_entry.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <cassert>
#include <exception>
#include <utility>

#include "../base/event_buffer.hpp"
#include "../base/parallel.hpp"
#include "../base/text.hpp"
#include "../platform/process.hpp"
#include "../waiting/hot_key.hpp"
#include "lock_reclaim.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

// A soft holder that was notified of its grant confirms it after this time. One that releases the
// lock earlier saves the request.
constexpr milliseconds confirm_after{50};

/// Only one, because other renewals wait meanwhile.
void shorten_one_log(Server& server, std::span<const Server::Write> requests,
                     std::span<const Snapshot> found, milliseconds limit) {
  for (std::size_t at = 0; at < found.size(); ++at) {
    if (should_compact(found[at].lock))
      return (void)compact_log(server, *requests[at].key, *found[at].lock, limit);
  }
}

/// Writes the entries again that the server has lost.
void reclaim(const std::vector<Renewal*>& missing, milliseconds limit) {
  std::vector<LockReclaim> reclaims;
  reclaims.reserve(missing.size());
  for (Renewal* one : missing) reclaims.emplace_back(one->entry->own);
  missing.front()->entry->watched.check_now();
  for_each_chunk(reclaims, LockReclaim::most, [&](auto part) { LockReclaim::run(part, limit); });
  for (std::size_t at = 0; at < missing.size(); ++at) {
    if (reclaims[at].outcome() == LockReclaim::Outcome::lost)
      missing[at]->outcome = RenewalOutcome::lost;
  }
}

}  // namespace

std::string Renewal::conflict_message() const {
  const RoutedLock& lock = entry->own.lock;
  constexpr const char* text =
      "the lease on \"{}\" was not renewed: other clients keep modifying the lock at {}, or its "
      "record is full; reduce the number of waiters";
  return fmt::format(text, lock->key.text(), lock.server().name());
}

void renew_together(std::vector<Renewal*> open, milliseconds limit, int rounds) {
  for (int tries = 0; tries < rounds && !open.empty(); ++tries) {
    const auto sent_at = Clock::now();
    std::vector<Server::Write> requests;
    requests.reserve(open.size());
    for (Renewal* one : open) requests.push_back(one->requests.next());
    Server& server = open.front()->entry->own.lock.server();
    std::vector<Snapshot> found = server.write_and_read_all(requests, limit);
    parse_hot_key_logs(requests, found);

    std::vector<Renewal*> missing;
    for (std::size_t at = 0; at < open.size(); ++at) {
      Renewal& one = *open[at];
      const auto verdict = one.requests.evaluate(sent_at, found[at]);
      if (verdict == LeaseRenewal::Verdict::lost) {
        one.outcome = RenewalOutcome::lost;
        continue;
      }
      if (verdict == LeaseRenewal::Verdict::missing) {
        missing.push_back(&one);
        continue;
      }

      // A write counts only if the key is held at each server that the server list now requires.
      const bool has_landed = verdict == LeaseRenewal::Verdict::applied;
      const bool is_partial = one.requests.partial_end() != Clock::time_point{};
      const bool is_placed = (has_landed || is_partial) &&
                             one.entry->siblings().reconcile_placement(one, found[at].metadata);
      one.partial_end = is_placed ? one.requests.partial_end() : Clock::time_point{};
      if (!has_landed) continue;
      one.outcome = !is_placed                                        ? RenewalOutcome::misplaced
                    : one.requests.begin(one.entry->renewal_policy()) ? RenewalOutcome::done
                                                                      : RenewalOutcome::lost;
    }

    if (!missing.empty()) reclaim(missing, limit);
    shorten_one_log(server, requests, found, limit / 2);
    std::erase_if(open, [](const Renewal* one) { return one->outcome.has_value(); });
  }
}

struct RenewedEntry::InBackground {
  Renewal renewal;
  std::size_t index = 0;      // in the batch
  bool is_extension = false;  // for the observer; a confirmation or growth is none
  bool responded = false;     // the server answered, but others wrote first each time
  bool should_report = true;  // whether to report the error
  std::string error = {};     // why the lease was not renewed
  std::optional<Scheduler::Times> again = {};
};

void RenewedEntry::append(std::unique_ptr<RenewedEntry> next) noexcept {
  assert(next && !next_);  // other threads walk the list without a mutex
  next_ = std::move(next);
  next_seen_.store(next_.get());
}

void RenewedEntry::start() {
  if (renewing_.load()) return;  // a renewal may keep the mutex for as long as its server hangs
  Scheduler::Times times{};
  {
    const MutexLock lock(own.mutex);
    if (renewing_.exchange(true)) return;
    const auto now = Clock::now();
    auto pause = (own.until.load() - now) / 3;
    if (!own.confirmed) pause = std::min<Clock::duration>(pause, confirm_after);
    next_renewal_ = now + pause;
    times = next_times();
  }
  was_scheduled_.store(true);
  own.lock.server().renewal_scheduler().schedule(task(), times);
}

void RenewedEntry::stop() noexcept {
  renewing_.store(false);
  if (lease_.is_inherited()) return;
  if (was_scheduled_.load()) own.lock.server().renewal_scheduler().cancel(task());
}

/// start() may have returned without the mutex after the limit had moved, so the limit is read once
/// more after `renewing_` has changed.
bool RenewedEntry::stop_at_limit() {
  const auto is_renewable = [this] {
    return renewal_policy().needs_renewals() && own.until.load() < renewal_policy().limit();
  };
  if (is_renewable()) return false;
  if (!renewing_.exchange(false) || !is_renewable()) return true;
  renewing_.store(true);
  return false;
}

Scheduler::Times RenewedEntry::next_times() const {
  const auto latest = lease_.loss_deadline();
  return {std::min(next_renewal_, latest), latest};
}

/// A batch is one request, and holds the mutexes of all its entries. That keeps RestartWatch from
/// restoring them in parallel, so a batch has only few entries that may return. ThreadSanitizer
/// ends the process if a thread holds 64 mutexes.
double RenewedEntry::batch_share() const noexcept {
  const bool must_be_few = own.may_reclaim.load() || has_thread_sanitizer();
  return must_be_few ? 1.0 / Server::max_locks : Server::request_share(own.lock->key);
}

/// If there are more renewals than fit, the most overdue ones come too late. They must not go
/// first, or they would make all others too late as well.
bool RenewedEntry::can_wait() const noexcept {
  return Clock::now() + 2 * own.lock.server().round_trips().typical() >= lease_.loss_deadline();
}

void RenewedEntry::run_batch(Scheduler::Batch batch, milliseconds limit,
                             std::span<std::optional<Scheduler::Times>> again) {
  const EventBuffer buffer;
  // Memory is allocated before any mutex is locked.
  std::vector<InBackground> renewals;
  renewals.reserve(batch.size());
  std::vector<Renewal*> open;
  open.reserve(batch.size());
  const auto started = Clock::now();
  for (std::size_t index = 0; index < batch.size(); ++index) {
    again[index] = static_cast<RenewedEntry&>(*batch[index]).begin(started, index, renewals);
  }

  // An answer is of no use to a lease that is given up, or whose new term would be over. One such
  // lease must not cut off the request for all others.
  milliseconds of_use{0};
  for (InBackground& one : renewals) {
    const auto left =
        std::chrono::ceil<milliseconds>(one.renewal.entry->lease_.loss_deadline() - started);
    of_use = std::max(of_use, std::min(left, one.renewal.requests.lease()));
    open.push_back(&one.renewal);
  }

  // A request that is cut short renews nothing, and the next one needs a new connection.
  const auto shortest = std::chrono::ceil<milliseconds>(4 * own.lock.server().round_trips().last());

  std::string failure;
  try {
    constexpr int rounds = 4;  // few, because other renewals wait meanwhile
    if (!open.empty()) own.lock.server().prefer_open_connection();
    renew_together(std::move(open), std::max(std::min(limit, of_use), shortest), rounds);
  } catch (const std::exception& error) {  // also if there is no memory, as the mutexes are locked
    failure = text_or_oom([&] { return error.what(); });
  }
  for (InBackground& one : renewals) {
    if (!one.renewal.outcome) {
      one.responded = failure.empty();
      one.error =
          text_or_oom([&] { return failure.empty() ? one.renewal.conflict_message() : failure; });
    }
    one.renewal.entry->end(one, started);
  }
  // Events are reported when all entries are unlocked, because an observer may release one of them.
  for (const InBackground& one : renewals) again[one.index] = one.renewal.entry->report(one);
}

std::optional<Scheduler::Times> RenewedEntry::begin(Clock::time_point now, std::size_t index,
                                                    std::vector<InBackground>& renewals) {
  if (lease_.is_inherited() || !own.is_needed.load()) return std::nullopt;
  if (now >= lease_.loss_deadline()) {  // the watchdog gives it up, unless it is extended before
    renewing_.store(false);
    // extend() may have moved that time before `renewing_` changed.
    if (now >= lease_.loss_deadline() || renewing_.exchange(true)) return std::nullopt;
  }

  // This thread has locked other entries, in no order. So it must not wait for this one.
  if (!own.mutex.try_lock()) return Scheduler::Times{now + milliseconds(5), lease_.loss_deadline()};
  if (own.confirmed) (void)stop_at_limit();  // an extension may have done the work meanwhile
  const auto limit = renewal_policy().limit();
  const bool renews = renewal_policy().needs_renewals();

  std::optional<Scheduler::Times> again;
  if (lease_.state() == KeyLease::State::held && renewing_.load()) {
    const auto pause_end = own.lock.server().health().paused_until();
    if (now >= next_renewal_ && now >= pause_end) {
      // The last renewal ends at the limit, or a holder that hangs would keep the key for longer.
      auto lease = lease_.next_lease_length();
      if (renews) lease = std::min(lease, std::chrono::ceil<milliseconds>(limit - now));
      renewals.push_back({.renewal = {this, LeaseRenewal(own, lease, RenewalKind::lease)},
                          .index = index,
                          .is_extension = own.confirmed && renewal_policy().is_renewed()});
      return std::nullopt;
    }
    if (now >= next_renewal_) next_renewal_ = pause_end;
    again = next_times();
  }
  own.mutex.unlock();
  return again;
}

void RenewedEntry::end(InBackground& one, Clock::time_point started) {
  own.mutex.assert_held();
  const Renewal& renewal = one.renewal;
  const milliseconds lease = own.lease.load();
  if (renewal.outcome == RenewalOutcome::lost && own.is_needed.load()) lease_.mark_lost();

  if (renewal.outcome == RenewalOutcome::misplaced) {
    one.error = text_or_oom([&] {
      return renewal.error.empty() ? siblings_.repair_placement_async(renewal) : renewal.error;
    });
    one.should_report = last_error_ != one.error;
    last_error_ = text_or_oom([&] { return one.error; });
    constexpr milliseconds shortest{20};
    next_renewal_ = Clock::now() + std::clamp(lease / 50, shortest, milliseconds(500));
    one.is_extension = false;
  } else if (one.error.empty()) {
    next_renewal_ = started + lease / 3;
    conflict_pause_ = {};
  } else {
    // The old lease still runs, so try again, at shorter intervals than usual.
    constexpr milliseconds shortest_pause{5};
    const auto longest_pause =
        std::clamp(lease_.next_lease_length() / 20, shortest_pause, milliseconds(1'000));
    if (one.responded) {
      // The new lease is valid as long as the item lasts.
      if (renewal.partial_end > own.until.load()) own.until.store(renewal.partial_end);
      one.should_report = conflict_pause_.count() == 0;
      // Try again soon if others wrote first. Otherwise the server accepts no writes, for example
      // because its memory is full.
      const bool others_came = std::exchange(conflict_cas_, own.cas.id) != own.cas.id;
      conflict_pause_ = others_came ? shortest_pause : std::min(2 * conflict_pause_, longest_pause);
      next_renewal_ = Clock::now() + conflict_pause_;
    } else {
      own.lock.server().health().pause_until(Clock::now() + std::min(retry_backoff, lease / 20));
      next_renewal_ = started + longest_pause;
    }
  }

  one.again = next_times();
  const bool must_retry = !one.error.empty() || renewal.outcome == RenewalOutcome::misplaced;
  if (!must_retry && stop_at_limit()) one.again.reset();
  own.mutex.unlock();
}

/// Only the first needed entry reports an extension, because all are extended together.
std::optional<Scheduler::Times> RenewedEntry::report(const InBackground& one) {
  own.lock->cluster->report_list_change(own.lock.server());
  Event event;
  if (!one.error.empty() && one.should_report) {
    event.kind = one.renewal.lists_differ ? EventKind::servers_differ : EventKind::unavailable;
    event.detail = one.error;
    lease_.notify(own.lock, event);
  }
  lease_.announce_if_lost();
  if (lease_.state() != KeyLease::State::held) return std::nullopt;
  if (one.error.empty() && one.is_extension && siblings_.first_needed() == this) {
    event.kind = EventKind::extended;
    lease_.notify(lease_.routed_lock(), event);
  }
  return one.again;
}

}  // namespace memcachedlock::detail
