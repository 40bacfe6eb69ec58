// Renews the entries of a holding in the background.
#include <fmt/format.h>

#include <algorithm>
#include <exception>
#include <utility>

#include "base/event_buffer.hpp"
#include "base/text.hpp"
#include "lease/single_lease.hpp"
#include "memcachedlock/error.hpp"
#include "platform/process.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

// A holder that was notified of its grant confirms it after this time. One that releases the lock
// earlier saves the request.
constexpr milliseconds confirm_after{50};

}  // namespace

std::string Renewal::why_crowded() const {
  const LockAt& lock = kept->own.lock;
  constexpr const char* text =
      "the lease of \"{}\" was not renewed: others change the lock at {} all the time, or it has "
      "no room for more; fewer should wait for it";
  return fmt::format(text, lock->key.text(), lock.server().name());
}

void renew_together(std::vector<Renewal*> open, milliseconds limit, int rounds) {
  for (int tries = 0; tries < rounds && !open.empty(); ++tries) {
    const auto asked = Clock::now();
    std::vector<Server::Write> requests;
    requests.reserve(open.size());
    for (Renewal* one : open) requests.push_back(one->lease.next());
    Server& server = open.front()->kept->own.lock.server();
    const std::vector<Snapshot> found = server.write_and_read_all(requests, limit);
    for (std::size_t at = 0; at < open.size(); ++at) {
      Renewal& one = *open[at];
      const auto answer = one.lease.answer(asked, found[at]);
      if (answer == LeaseRenewal::Answer::lost) {
        one.outcome = Renewed::lost;
        continue;
      }
      const bool has_landed = answer == LeaseRenewal::Answer::landed;
      const bool is_partial = one.lease.partial_end() != Clock::time_point{};
      const bool counts =
          (has_landed || is_partial) && one.kept->counts(one, found[at].server_item);
      one.partial_end = counts ? one.lease.partial_end() : Clock::time_point{};
      if (!has_landed) continue;
      one.outcome = !counts             ? Renewed::uncounted
                    : one.lease.begin() ? Renewed::done
                                        : Renewed::lost;
    }
    std::erase_if(open, [](const Renewal* one) { return one->outcome.has_value(); });
  }
}

struct RenewedEntry::InBackground {
  Renewal renewal;
  std::size_t index = 0;  // in the batch
  bool confirms = false;
  bool answered = false;     // the server answered, but others wrote first each time
  bool is_news = true;       // whether to report the trouble
  std::string failure = {};  // why the lease was not renewed
  std::optional<Scheduler::Times> again = {};
};

std::shared_ptr<Scheduler::Task> RenewedEntry::task() {
  return {holding_.shared_from_this(), this};  // lives as long as the holding
}

void RenewedEntry::append(std::unique_ptr<RenewedEntry> next) noexcept {
  next_ = std::move(next);
  next_seen_.store(next_.get());
}

bool RenewedEntry::counts(Renewal& renewal, const std::optional<SeenItem>& seen) {
  return holding_.entries_.counts(renewal, seen);
}

const void* RenewedEntry::group() const noexcept {
  return holding_.is_reserved() ? nullptr : &own.lock.server();
}

void RenewedEntry::start() {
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
  scheduled_.store(true);
  own.lock.server().renewing().schedule(task(), times);
}

void RenewedEntry::stop() noexcept {
  renewing_.store(false);
  if (holding_.generation_ != process_generation()) return;  // the parent's
  if (scheduled_.load()) own.lock.server().renewing().cancel(task());
}

void RenewedEntry::lapse_at(Clock::time_point end) noexcept {
  try {
    scheduled_.store(true);
    own.lock.server().renewing().schedule(task(), {end, end});
  } catch (const std::exception&) {  // no thread: then memcached ends it
  }
}

Scheduler::Times RenewedEntry::next_times() const {
  const auto latest = holding_.watch_until();
  return {std::min(next_renewal_, latest), latest};
}

void RenewedEntry::on_stop() {
  if (&holding_.entries_.first() == this) holding_.lapse_at_exit();
}

void RenewedEntry::run_batch(Scheduler::Batch batch, milliseconds limit,
                             std::span<std::optional<Scheduler::Times>> again) {
  const EventBuffer late;
  // Memory is allocated before any mutex is locked.
  std::vector<InBackground> renewals;
  renewals.reserve(batch.size());
  std::vector<Renewal*> open;
  open.reserve(batch.size());
  const auto started = Clock::now();
  for (std::size_t index = 0; index < batch.size(); ++index) {
    again[index] = static_cast<RenewedEntry&>(*batch[index]).begin(started, index, renewals);
  }
  for (InBackground& one : renewals) {
    const auto left = one.renewal.kept->holding_.watch_until() - started;
    limit = std::min(limit, std::chrono::ceil<milliseconds>(left));
    open.push_back(&one.renewal);
  }
  std::string failure;
  try {
    constexpr int rounds = 4;  // few, because other renewals wait meanwhile
    renew_together(std::move(open), limit, rounds);
  } catch (const std::exception& error) {  // also if there is no memory, as the mutexes are locked
    failure = text_of([&] { return error.what(); });
  }
  for (InBackground& one : renewals) {
    if (!one.renewal.outcome) {
      one.answered = failure.empty();
      one.failure = text_of([&] { return failure.empty() ? one.renewal.why_crowded() : failure; });
    }
    one.renewal.kept->end(one, started);
  }
  // Reported when all are unlocked, because an observer may release one of them.
  for (const InBackground& one : renewals) again[one.index] = one.renewal.kept->report(one);
}

std::optional<Scheduler::Times> RenewedEntry::begin(Clock::time_point now, std::size_t index,
                                                    std::vector<InBackground>& renewals) {
  if (holding_.generation_ != process_generation()) return std::nullopt;
  if (holding_.is_reserved()) {
    return this == &holding_.entries_.first() ? holding_.lapse() : std::nullopt;
  }
  if (!own.is_needed.load()) return std::nullopt;
  if (now >= holding_.watch_until()) {  // the LossWatch gives it up, unless it is extended before
    renewing_.store(false);
    // extend() may have moved that time before `renewing_` changed.
    if (now >= holding_.watch_until() || renewing_.exchange(true)) return std::nullopt;
  }
  if (!own.mutex.try_lock()) {
    return Scheduler::Times{now + milliseconds(5), holding_.watch_until()};
  }
  const auto limit = holding_.limit_.load();
  const bool renews = holding_.renews_.load();
  const bool is_done = own.confirmed && !(renews && own.until.load() < limit);
  if (is_done) renewing_.store(false);  // done by an extension meanwhile
  std::optional<Scheduler::Times> again;
  if (holding_.state_.load() == SingleLease::State::held && renewing_.load()) {
    const auto rest = own.lock.server().health().paused_until();
    if (now >= next_renewal_ && now >= rest) {
      auto lease = std::max(own.lease.load(), own.lock->options.timeout);
      // No further than LockOptions::max_hold.
      if (renews) lease = std::min(lease, std::chrono::ceil<milliseconds>(limit - now));
      renewals.push_back({.renewal = {this, LeaseRenewal(own, lease, false)},
                          .index = index,
                          .confirms = !own.confirmed});
      return std::nullopt;
    }
    if (now >= next_renewal_) next_renewal_ = rest;
    again = next_times();
  }
  own.mutex.unlock();
  return again;
}

void RenewedEntry::end(InBackground& one, Clock::time_point started) {
  const Renewal& renewal = one.renewal;
  const milliseconds lease = own.lease.load();
  if (renewal.outcome == Renewed::lost && own.is_needed.load()) holding_.lose();
  if (renewal.outcome == Renewed::uncounted) {
    one.failure = text_of([&] {
      return renewal.failure.empty() ? holding_.entries_.complete_async(renewal) : renewal.failure;
    });
    one.is_news = last_error_ != one.failure;
    last_error_ = text_of([&] { return one.failure; });
    constexpr milliseconds shortest{20};
    next_renewal_ = Clock::now() + std::clamp(lease / 50, shortest, milliseconds(500));
    one.confirms = true;  // so that no extension is reported
  } else if (one.failure.empty()) {
    next_renewal_ = started + lease / 3;
    crowded_pause_ = {};
  } else {
    // The old lease still runs, so try again, at shorter intervals than usual.
    constexpr milliseconds shortest_pause{5};
    const auto longest_pause = std::clamp(lease / 20, shortest_pause, milliseconds(1'000));
    if (one.answered) {
      // The new lease counts as long as the item lasts.
      if (renewal.partial_end > own.until.load()) own.until.store(renewal.partial_end);
      one.is_news = crowded_pause_.count() == 0;
      // Try again soon if others wrote first. Otherwise the server accepts no writes, for example
      // because its memory is full.
      const bool others_came = std::exchange(crowded_at_, own.cas.id) != own.cas.id;
      crowded_pause_ = others_came ? shortest_pause : std::min(2 * crowded_pause_, longest_pause);
      next_renewal_ = Clock::now() + crowded_pause_;
    } else {
      own.lock.server().health().pause_until(Clock::now() + std::min(retry_backoff, lease / 20));
      next_renewal_ = started + longest_pause;
    }
  }
  one.again = next_times();
  const bool is_renewable = holding_.renews_.load() && own.until.load() < holding_.limit_.load();
  if (one.failure.empty() && renewal.outcome != Renewed::uncounted && !is_renewable) {
    renewing_.store(false);  // confirmed, or at its limit: nothing is left to do
    one.again.reset();
  }
  own.mutex.unlock();
}

/// Only the first needed entry reports an extension, because all are extended together.
std::optional<Scheduler::Times> RenewedEntry::report(const InBackground& one) {
  own.lock->cluster->announce(own.lock.server());
  if (!one.failure.empty() && one.is_news) {
    holding_.notify(own.lock,
                    one.renewal.differs ? EventKind::servers_differ : EventKind::unavailable, {},
                    one.failure);
  }
  if (holding_.state_.load() == SingleLease::State::lost) {
    holding_.announce_loss();
    return std::nullopt;
  }
  if (holding_.state_.load() != SingleLease::State::held) return std::nullopt;  // released since
  const RenewedEntry* first = &holding_.entries_.first();
  while (first != nullptr && !first->own.is_needed.load()) first = first->next();
  if (one.failure.empty() && !one.confirms && first == this) {
    holding_.notify(holding_.lock_at(), EventKind::extended);
  }
  return one.again;
}

}  // namespace memcachedlock::detail
