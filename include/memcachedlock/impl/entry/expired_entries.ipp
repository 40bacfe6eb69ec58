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

/// Returns how often to poll while waiting behind `entry`, which may get the lock and fail to
/// acknowledge it. Waiters that write nothing before the acknowledgment times out are removed with
/// that entry. So the interval is at most a third of the timeout: waiters notice the grant in the
/// first third, wait during the second, and write in the last to show that they are alive.
milliseconds grant_poll_interval(const Entry& entry) {
  return std::min(confirmation_timeout(entry) / 3, Backoff::max_pause_of_first_waiter);
}

std::span<const Entry> entries_before(const Record& found, const std::string& acquisition_id) {
  const Entry* const our_entry = found.find(acquisition_id);
  return our_entry != nullptr ? std::span(found.entries.data(), our_entry)
                              : std::span(found.entries);
}

}  // namespace

void ExpiredEntries::find(const Record& found, const std::string& acquisition_id,
                          bool defers_to_earlier_waiters) {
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
  if (expired_.empty()) find_by_server_clock(found, acquisition_id, defers_to_earlier_waiters);
  if (expired_.empty()) was_last_removal_rewrite_ = false;
}

/// Whether our own clock shows that `holder` has outlived its lease, or its time to acknowledge the
/// grant. `since` is when this process first saw the holder's latest write, so the lease began no
/// later than that. Also lowers `idle_timeout_` and `next_check_` as this holder requires.
bool ExpiredEntries::has_exceeded_lease(const Entry& holder, Clock::time_point since,
                                        Clock::time_point now) {
  const milliseconds allowed_time = holder.confirmed ? holder.lease : confirmation_timeout(holder);
  if (const auto overdue_at = since + grant_poll_interval(holder); !holder.confirmed) {
    if (now >= overdue_at) idle_timeout_ = std::min(idle_timeout_, allowed_time);
    if (now < overdue_at && is_short_lease(holder.lease))
      next_check_ = std::min(next_check_, overdue_at);
  }
  const auto end = since + allowed_time + drift_allowance(allowed_time);
  next_check_ = std::min(next_check_, now < end ? end : now + Backoff::max_pause_in_queue);
  return now >= end && (!holder.confirmed || holder.is_bounded() || holder.end == 0);
}

/// Finds the holders whose lease has expired by our own clock. Each waiter started measuring at a
/// different moment, so they do not all send the removal at once, and no extra delay is needed.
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
  // While a new holder is late in acknowledging its grant, every live waiter writes to its own
  // entry. A waiter whose entry has not changed since that grant is therefore presumed dead.
  for (std::size_t i = holders; i < found.entries.size(); ++i) {
    const std::string& waiter = found.entries[i].acquisition_id;
    if (since[i] <= unconfirmed_since && waiter != acquisition_id)
      inactive_waiters_.push_back(waiter);
  }
  for (const Entry& entry : entries_before(found, acquisition_id)) {
    if (!entry.confirmed && is_short_lease(entry.lease))
      next_check_ = std::min(next_check_, now + grant_poll_interval(entry));
  }
}

/// Finds the entries ahead of ours whose expiry time has passed by the server's clock. A holder has
/// stopped relying on its lease by then, because it counts the lease from before its request was
/// sent, and the stored time includes a margin for a fast server clock.
void ExpiredEntries::find_by_server_clock(const Record& found, const std::string& acquisition_id,
                                          bool defers_to_earlier_waiters) {
  const auto now = Clock::now();
  const std::size_t holders = found.holders();
  const auto ahead = entries_before(found, acquisition_id);
  std::size_t waiters_ahead = 0;  // waiters ahead that may remove entries first
  bool may_have_expired = false;
  for (std::size_t i = 0; i < ahead.size(); ++i) {
    const bool seems_expired =
        ahead[i].end != 0 && lock_.server().clock().seems_expired(ahead[i].end);
    // Our estimate of the server's clock may be a second behind. A caller that is not queued, such
    // as try_lock(), may not poll again, so it asks the server for the time if the entry expires
    // within that second.
    const bool is_near_end = !defers_to_earlier_waiters && ahead[i].end != 0 &&
                             lock_.server().clock().seems_expired(ahead[i].end - 1);
    may_have_expired = may_have_expired || seems_expired || is_near_end;
    if (defers_to_earlier_waiters && i >= holders && !seems_expired) ++waiters_ahead;
  }
  const Clock::duration removal_delay =
      stagger_per_waiter * static_cast<int>(std::min(waiters_ahead, max_stagger_steps));
  const auto is_removal_delay_over = [&] { return now >= *expired_seen_since_ + removal_delay; };
  if (expired_seen_since_ && !is_removal_delay_over()) return;
  const std::int64_t server_time = may_have_expired ? lock_.server().time(lock_->key) : 0;
  for (const Entry& entry : ahead) {
    if (entry.has_ended(server_time)) expired_.emplace_back(entry.acquisition_id, entry.count);
  }
  if (!expired_.empty()) {
    if (!expired_seen_since_) expired_seen_since_ = now;
    if (!is_removal_delay_over()) expired_.clear();
  } else if (std::ranges::all_of(std::span(found.entries).first(holders), &Entry::confirmed)) {
    // We delay our removals to let the waiters ahead go first. Restart that delay only once all
    // holders have acknowledged their grants. Otherwise the new holder may be dead too, and we
    // would wait again for the same waiters that have just failed to act.
    expired_seen_since_.reset();
  }
}

void ExpiredEntries::warn_if_holder_expired(const Record& found) const noexcept {
  const Entry& expired = *found.find(expired_.front().first);
  const auto i = static_cast<std::size_t>(&expired - found.entries.data());
  const bool is_observed_holder =
      expired.confirmed && !expired.reserved && i < unchanged_since_.size();
  if (!is_observed_holder) return;

  const auto wait_started_at = std::max(unchanged_since_[i], contended_since(lock_));
  warn_of_dead_holder(lock_, expired, Clock::now() - wait_started_at);
}

std::optional<Record> ExpiredEntries::choose_pruned_rewrite(const Record& found,
                                                            std::uint64_t cas_id) {
  const bool prefers_rewrite = expired_.size() > max_removals_per_append ||
                               !inactive_waiters_.empty() || found.needs_compaction();
  const bool should_rewrite =
      (prefers_rewrite || appended_at_cas_id_ == cas_id) && !was_last_removal_rewrite_;
  was_last_removal_rewrite_ = should_rewrite;
  if (!should_rewrite) {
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

/// Shortening the expiry time is safe. A holder that has not acknowledged its grant relies on a
/// lease of at most `confirmation_grace`, which began before `record` was read and so ends before
/// the new time. An acknowledgment that arrives before our `cas` makes the `cas` fail, and one that
/// arrives later sets a new expiry time.
void shorten_unconfirmed_holders(Server& server, const Key& key, Record record, const Cas& cas) {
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
