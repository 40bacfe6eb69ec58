#include "expired_entries.hpp"

#include <algorithm>
#include <span>

#include "../spec/lifetimes.hpp"
#include "../waiting/backoff.hpp"
#include "../waiting/entry_observations.hpp"
#include "../waiting/wait_warnings.hpp"
#include "released_ids.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

// Before a waiter removes an expired entry, it waits this long for each waiter ahead of it, so that
// usually only the first waiter sends the removal.
constexpr milliseconds stagger_per_waiter{250};
constexpr std::size_t max_stagger_steps = 8;

// The maximum number of entries that one `append` removes.
constexpr std::size_t max_removals_per_append = 16;

/// The allowance for clock drift: how long a lease may still be valid by its holder's clock after
/// it has expired by ours.
Clock::duration drift_allowance(Clock::duration lease) { return lease / 100 + milliseconds(10); }

/// The polling interval of waiters behind an entry that may fail to confirm its grant. The interval
/// is at most a third of the confirmation timeout: waiters notice the grant in the first third,
/// wait during the second, and write in the last to show that they are alive.
milliseconds watch_period(const Entry& entry) {
  return std::min(confirmation_timeout(entry) / 3, Backoff::max_pause_of_next);
}

std::span<const Entry> entries_before(const Record& found, const std::string& acquisition_id) {
  const Entry* const our_entry = found.find(acquisition_id);
  return our_entry != nullptr ? std::span(found.entries.data(), our_entry)
                              : std::span(found.entries);
}

}  // namespace

void ExpiredEntries::find(const Record& found, const std::string& acquisition_id,
                          bool staggers_removal) {
  expired_.clear();
  inactive_waiters_.clear();
  idle_timeout_ = milliseconds::max();
  next_check_ = Clock::time_point::max();
  unchanged_since_.clear();
  // This process has released the first entry, but its removal has failed or not arrived yet.
  if (!found.entries.empty() && was_released(found.entries.front().acquisition_id)) {
    expired_.emplace_back(found.entries.front().acquisition_id, found.entries.front().count);
    return;
  }
  find_by_our_clock(found, acquisition_id);
  if (expired_.empty()) find_by_end(found, acquisition_id, staggers_removal);
  if (expired_.empty()) was_last_removal_rewrite_ = false;
}

/// Whether our own clock shows that `holder` has outlived its lease or confirmation timeout. This
/// process first saw the holder's current COUNT at `since`, so the lease began no later than that.
/// Also lowers `idle_timeout_` and `next_check_` as this holder requires.
bool ExpiredEntries::has_exceeded_lease(const Entry& holder, Clock::time_point since,
                                        Clock::time_point now) {
  const milliseconds allowed_time = holder.confirmed ? holder.lease : confirmation_timeout(holder);
  if (const auto overdue_at = since + watch_period(holder); !holder.confirmed) {
    if (now >= overdue_at) idle_timeout_ = std::min(idle_timeout_, allowed_time);
    if (now < overdue_at && is_short_lease(holder.lease))
      next_check_ = std::min(next_check_, overdue_at);
  }
  const auto end = since + allowed_time + drift_allowance(allowed_time);
  next_check_ = std::min(next_check_, now < end ? end : now + Backoff::max_pause_in_queue);
  return now >= end && (!holder.confirmed || holder.is_bounded() || holder.end == 0);
}

/// These removals need no staggering, because each waiter started timing the holder at a different
/// moment.
void ExpiredEntries::find_by_our_clock(const Record& found, const std::string& acquisition_id) {
  const auto now = Clock::now();
  unchanged_since_ = observe_entries(lock_, found, now);
  const std::vector<Clock::time_point>& since = unchanged_since_;
  const std::size_t holders = found.holders();
  auto unconfirmed_since = Clock::time_point::min();
  for (std::size_t i = 0; i < holders; ++i) {
    const Entry& holder = found.entries[i];
    if (!has_exceeded_lease(holder, since[i], now)) continue;
    expired_.emplace_back(holder.acquisition_id, holder.count);
    if (!holder.confirmed) unconfirmed_since = std::max(unconfirmed_since, since[i]);
  }
  // Every live waiter writes to its entry while a holder is late in confirming, so a waiter whose
  // entry has not changed in that time is presumed dead.
  for (std::size_t i = holders; i < found.entries.size(); ++i) {
    const std::string& waiter = found.entries[i].acquisition_id;
    if (since[i] <= unconfirmed_since && waiter != acquisition_id)
      inactive_waiters_.push_back(waiter);
  }
  for (const Entry& entry : entries_before(found, acquisition_id)) {
    if (!entry.confirmed && is_short_lease(entry.lease))
      next_check_ = std::min(next_check_, now + watch_period(entry));
  }
}

/// An entry has expired once the server's clock reaches its END. The holder has stopped relying on
/// its lease by then, because it counts from an earlier moment, and END includes an allowance for a
/// fast server clock.
void ExpiredEntries::find_by_end(const Record& found, const std::string& acquisition_id,
                                 bool staggers_removal) {
  const auto now = Clock::now();
  const std::size_t holders = found.holders();
  const auto ahead = entries_before(found, acquisition_id);
  std::size_t waiters_ahead = 0;  // waiters ahead that may remove entries first
  bool may_have_expired = false;
  for (std::size_t i = 0; i < ahead.size(); ++i) {
    const bool seems_expired =
        ahead[i].end != 0 && lock_.server().clock().seems_expired(ahead[i].end);
    // Our estimate of the server's clock may be a second behind. A caller that is not queued, such
    // as try_lock(), may not poll again, so it reads the clock if END is that close.
    const bool is_near_end = !staggers_removal && ahead[i].end != 0 &&
                             lock_.server().clock().seems_expired(ahead[i].end - 1);
    may_have_expired = may_have_expired || seems_expired || is_near_end;
    if (staggers_removal && i >= holders && !seems_expired) ++waiters_ahead;
  }
  const Clock::duration removal_delay =
      stagger_per_waiter * static_cast<int>(std::min(waiters_ahead, max_stagger_steps));
  const auto is_stagger_over = [&] { return now >= *expired_seen_since_ + removal_delay; };
  if (expired_seen_since_ && !is_stagger_over()) return;
  const std::int64_t server_time = may_have_expired ? lock_.server().time(lock_->key) : 0;
  for (const Entry& entry : ahead) {
    if (entry.has_ended(server_time)) expired_.emplace_back(entry.acquisition_id, entry.count);
  }
  if (!expired_.empty()) {
    if (!expired_seen_since_) expired_seen_since_ = now;
    if (!is_stagger_over()) expired_.clear();
  } else if (std::ranges::all_of(std::span(found.entries).first(holders), &Entry::confirmed)) {
    // Reset the stagger timer only when all holders have confirmed. An unconfirmed holder may
    // expire next, and waiters that failed to remove the previous one would fail again.
    expired_seen_since_.reset();
  }
}

void ExpiredEntries::warn_of_long_lease(const Record& found) const noexcept {
  const Entry& expired = *found.find(expired_.front().first);
  const auto i = static_cast<std::size_t>(&expired - found.entries.data());
  const bool was_watched_holder =
      expired.confirmed && !expired.reserved && i < unchanged_since_.size();
  if (!was_watched_holder) return;

  const auto waits_since = std::max(unchanged_since_[i], contended_since(lock_));
  warn_of_dead_holder(lock_, expired, Clock::now() - waits_since);
}

std::optional<Record> ExpiredEntries::without_expired(const Record& found, std::uint64_t cas_id) {
  const bool prefers_rewrite = expired_.size() > max_removals_per_append ||
                               !inactive_waiters_.empty() || found.needs_compaction();
  const bool replaces =
      (prefers_rewrite || appended_at_cas_id_ == cas_id) && !was_last_removal_rewrite_;
  was_last_removal_rewrite_ = replaces;
  if (!replaces) {
    appended_at_cas_id_ = cas_id;
    return std::nullopt;
  }
  Record rest = found;
  for (const auto& [acquisition_id, count] : expired_) rest.remove(acquisition_id);
  // If one of these waiters turns out to be alive and writes first, our `cas` fails.
  for (const std::string& acquisition_id : inactive_waiters_) rest.remove(acquisition_id);
  return rest;
}

std::string ExpiredEntries::removals() const {
  std::string log_ops;
  for (std::size_t at = 0; at < std::min(max_removals_per_append, expired_.size()); ++at) {
    append_removal_op(log_ops, expired_[at].first, expired_[at].second);
  }
  return log_ops;
}

/// This is safe because an unconfirmed holder's short lease began before `record` was read, so it
/// expires before the new END. A confirmation that arrives first makes the `cas` fail, and one that
/// arrives later sets its own END.
void shorten_unconfirmed(Server& server, const Key& key, Record record, const Cas& cas) {
  const std::int64_t end = server.clock().end_of(confirmation_grace);
  bool is_shortened = false;
  for (Entry& holder : std::span(record.entries).first(record.holders())) {
    if (holder.confirmed || end == 0 || holder.end <= end) continue;
    holder.end = end;
    is_shortened = true;
  }
  if (is_shortened) (void)server.compare_and_swap(key, &record, unchanged_lifetime(record), cas);
}

}  // namespace memcachedlock::detail
