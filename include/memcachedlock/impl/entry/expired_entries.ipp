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
constexpr milliseconds removal_delay_per_waiter{250};
constexpr std::size_t max_waiters_to_defer_to = 8;

// The maximum number of entries that one `append` removes.
constexpr std::size_t max_removals_per_append = 16;

/// The allowance for clock drift: how long a lease may still be valid by its holder's clock after
/// it has expired by ours.
Clock::duration drift_allowance(Clock::duration lease) { return lease / 100 + milliseconds(10); }

/// Returns the longest polling interval at which a live waiter behind `entry` is not mistaken for a
/// dead one. If `entry` does not confirm its grant within the confirmation grace, another client
/// removes it, along with every waiter that wrote nothing in that time. A live waiter needs three
/// polls to avoid being removed: one to notice the grant, one to see that the confirmation is late,
/// and one to write to its own entry. The interval is therefore at most a third of the confirmation
/// grace.
milliseconds max_poll_interval_behind(const Entry& entry) {
  return std::min(grant_confirmation_timeout(entry) / 3, Backoff::max_pause_of_first_waiter);
}

std::span<const Entry> entries_before(const Record& record, const std::string& acquisition_id) {
  const Entry* const our_entry = record.find(acquisition_id);
  return our_entry != nullptr ? std::span(record.entries.data(), our_entry)
                              : std::span(record.entries);
}

}  // namespace

void ExpiredEntries::find(const Record& record, const std::string& acquisition_id,
                          bool defers_to_earlier_waiters) {
  expired_ids_and_counts_.clear();
  inactive_waiters_.clear();
  max_time_without_write_ = milliseconds::max();
  latest_poll_time_ = Clock::time_point::max();
  unchanged_since_.clear();
  // If this process has already released the first entry, treat it as expired instead of waiting
  // for the background removal, which has failed or not arrived yet.
  if (!record.entries.empty() && was_released(record.entries.front().acquisition_id)) {
    expired_ids_and_counts_.emplace_back(record.entries.front().acquisition_id,
                                         record.entries.front().count);
    return;
  }
  find_by_our_clock(record, acquisition_id);
  if (expired_ids_and_counts_.empty())
    find_by_server_clock(record, acquisition_id, defers_to_earlier_waiters);
  if (expired_ids_and_counts_.empty()) was_last_removal_rewrite_ = false;
}

/// Whether our own clock shows that `holder` has outlived its lease, or its time to confirm the
/// grant. `unchanged_since` is when this process first saw the holder's latest write, so the lease
/// began no later than that. Also lowers `latest_poll_time_` so that we poll when the holder
/// expires, and lowers `max_time_without_write_` if the holder is late in confirming its grant.
bool ExpiredEntries::has_exceeded_lease(const Entry& holder, Clock::time_point unchanged_since,
                                        Clock::time_point now) {
  const milliseconds lease_or_grace =
      holder.confirmed ? holder.lease : grant_confirmation_timeout(holder);
  if (const auto confirmation_overdue_at = unchanged_since + max_poll_interval_behind(holder);
      !holder.confirmed) {
    if (now >= confirmation_overdue_at)
      max_time_without_write_ = std::min(max_time_without_write_, lease_or_grace);
    if (now < confirmation_overdue_at && is_short_lease(holder.lease))
      latest_poll_time_ = std::min(latest_poll_time_, confirmation_overdue_at);
  }
  const auto expires_at = unchanged_since + lease_or_grace + drift_allowance(lease_or_grace);
  latest_poll_time_ = std::min(latest_poll_time_,
                               now < expires_at ? expires_at : now + Backoff::max_pause_in_queue);
  return now >= expires_at && (!holder.confirmed || holder.is_bounded() || holder.end == 0);
}

/// Finds the holders whose lease has expired by our own clock. They can be removed at once without
/// a burst of duplicate removals, because each waiter began timing the lease at a different moment.
void ExpiredEntries::find_by_our_clock(const Record& record, const std::string& acquisition_id) {
  const auto now = Clock::now();
  unchanged_since_ = observe_entries(lock_, record, now);
  const std::vector<Clock::time_point>& unchanged_since = unchanged_since_;
  const std::size_t holders = record.holders();
  auto newest_overdue_grant_seen_at = Clock::time_point::min();
  for (std::size_t i = 0; i < holders; ++i) {
    const Entry& holder = record.entries[i];
    if (!has_exceeded_lease(holder, unchanged_since[i], now)) continue;
    expired_ids_and_counts_.emplace_back(holder.acquisition_id, holder.count);
    if (!holder.confirmed)
      newest_overdue_grant_seen_at = std::max(newest_overdue_grant_seen_at, unchanged_since[i]);
  }
  // While a new holder is late in confirming its grant, every live waiter writes to its own
  // entry. A waiter whose entry has not changed since that grant is therefore presumed dead.
  for (std::size_t i = holders; i < record.entries.size(); ++i) {
    const std::string& waiter = record.entries[i].acquisition_id;
    if (unchanged_since[i] <= newest_overdue_grant_seen_at && waiter != acquisition_id)
      inactive_waiters_.push_back(waiter);
  }
  for (const Entry& entry : entries_before(record, acquisition_id)) {
    if (!entry.confirmed && is_short_lease(entry.lease))
      latest_poll_time_ = std::min(latest_poll_time_, now + max_poll_interval_behind(entry));
  }
}

/// Finds the entries ahead of ours whose expiry time has passed by the server's clock. A holder has
/// stopped relying on its lease by then, because it counts the lease from before its request was
/// sent, and the stored time includes a margin for a fast server clock.
void ExpiredEntries::find_by_server_clock(const Record& record, const std::string& acquisition_id,
                                          bool defers_to_earlier_waiters) {
  const auto now = Clock::now();
  const std::size_t holders = record.holders();
  const auto entries_ahead = entries_before(record, acquisition_id);
  std::size_t waiters_ahead = 0;  // waiters ahead that may remove entries first
  bool needs_server_time = false;
  for (std::size_t i = 0; i < entries_ahead.size(); ++i) {
    const bool seems_expired =
        entries_ahead[i].end != 0 && lock_.server().clock().seems_expired(entries_ahead[i].end);
    // Our estimate of the server's clock may be a second behind. A caller that is not queued, such
    // as try_lock(), may not poll again, so it asks the server for the time if the entry expires
    // within that second.
    const bool may_expire_within_second =
        !defers_to_earlier_waiters && entries_ahead[i].end != 0 &&
        lock_.server().clock().seems_expired(entries_ahead[i].end - 1);
    needs_server_time = needs_server_time || seems_expired || may_expire_within_second;
    if (defers_to_earlier_waiters && i >= holders && !seems_expired) ++waiters_ahead;
  }
  const Clock::duration removal_delay =
      removal_delay_per_waiter * static_cast<int>(std::min(waiters_ahead, max_waiters_to_defer_to));
  const auto is_removal_delay_over = [&] {
    return now >= *expired_entry_first_seen_at_ + removal_delay;
  };
  if (expired_entry_first_seen_at_ && !is_removal_delay_over()) return;
  const std::int64_t server_time = needs_server_time ? lock_.server().time(lock_->key) : 0;
  for (const Entry& entry : entries_ahead) {
    if (entry.has_ended(server_time))
      expired_ids_and_counts_.emplace_back(entry.acquisition_id, entry.count);
  }
  if (!expired_ids_and_counts_.empty()) {
    if (!expired_entry_first_seen_at_) expired_entry_first_seen_at_ = now;
    if (!is_removal_delay_over()) expired_ids_and_counts_.clear();
  } else if (std::ranges::all_of(std::span(record.entries).first(holders), &Entry::confirmed)) {
    // Nothing has expired, so the removal delay starts again with the next expired entry. The delay
    // is not reset while a holder is unconfirmed, because that holder may be dead too, and we
    // should not defer again to waiters that failed to remove the previous expired entry.
    expired_entry_first_seen_at_.reset();
  }
}

void ExpiredEntries::warn_if_holder_expired(const Record& record) const noexcept {
  const Entry& first_expired_entry = *record.find(expired_ids_and_counts_.front().first);
  const auto i = static_cast<std::size_t>(&first_expired_entry - record.entries.data());
  const bool should_warn_of_dead_holder =
      first_expired_entry.confirmed && !first_expired_entry.reserved && i < unchanged_since_.size();
  if (!should_warn_of_dead_holder) return;

  const auto wait_started_at = std::max(unchanged_since_[i], contended_since(lock_));
  warn_of_dead_holder(lock_, first_expired_entry, Clock::now() - wait_started_at);
}

std::optional<Record> ExpiredEntries::pruned_record_if_rewriting(const Record& record,
                                                                 std::uint64_t cas_id) {
  const bool is_rewrite_preferable = expired_ids_and_counts_.size() > max_removals_per_append ||
                                     !inactive_waiters_.empty() || record.needs_compaction();
  const bool should_rewrite = (is_rewrite_preferable || cas_id_before_last_removal_ == cas_id) &&
                              !was_last_removal_rewrite_;
  was_last_removal_rewrite_ = should_rewrite;
  if (!should_rewrite) {
    cas_id_before_last_removal_ = cas_id;
    return std::nullopt;
  }
  Record pruned_record = record;
  for (const auto& [acquisition_id, count] : expired_ids_and_counts_)
    pruned_record.remove(acquisition_id);
  // If one of these waiters turns out to be alive and writes first, our `cas` fails.
  for (const std::string& acquisition_id : inactive_waiters_) pruned_record.remove(acquisition_id);
  return pruned_record;
}

std::string ExpiredEntries::removal_log_ops() const {
  std::string log_ops;
  for (std::size_t i = 0; i < std::min(max_removals_per_append, expired_ids_and_counts_.size());
       ++i) {
    append_removal_op(log_ops, expired_ids_and_counts_[i].first, expired_ids_and_counts_[i].second);
  }
  return log_ops;
}

/// Shortening END cannot cut a live holder's lease short. Until a holder confirms that it got the
/// lock, it relies on a lease of at most `confirmation_grace` (2 s). That lease began before
/// `record` was read, so it ends before the expiry time that we write. If the holder confirms
/// before our `cas`, the `cas` fails. If it confirms afterward, it sets a new expiry time.
void shorten_unconfirmed_holders(Server& server, const Key& key, Record record, const Cas& cas) {
  const std::int64_t end = server.clock().lease_end_time(confirmation_grace);
  bool has_shortened_entry = false;
  for (Entry& holder : std::span(record.entries).first(record.holders())) {
    if (holder.confirmed || end == 0 || holder.end <= end) continue;
    holder.end = end;
    has_shortened_entry = true;
  }
  if (has_shortened_entry)
    (void)server.compare_and_swap(key, &record, lifetime_that_keeps_expiry(record), cas);
}

}  // namespace memcachedlock::detail
