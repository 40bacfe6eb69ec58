#include "expired_entries.hpp"

#include <algorithm>
#include <span>

#include "../spec/lifetimes.hpp"
#include "../waiting/entry_observations.hpp"
#include "../waiting/wait_warnings.hpp"
#include "released_ids.hpp"

namespace memcachedlock::detail {

namespace {

// The maximum number of entries that one `append` removes.
constexpr std::size_t max_removals_per_append = 16;

}  // namespace

void ExpiredEntries::find(const Record& record, const std::string& acquisition_id,
                          bool defers_to_earlier_waiters) {
  const auto now = Clock::now();
  unchanged_since_ = observe_entries(lock_, record, now);
  ExpiryInputs inputs{
      .acquisition_id = acquisition_id,
      .unchanged_since = unchanged_since_,
      .now = now,
      .estimated_server_time = lock_.server().clock().approximate_time(),
      .is_first_entry_released =
          !record.entries.empty() && was_released(record.entries.front().acquisition_id),
      .defers_to_earlier_waiters = defers_to_earlier_waiters,
      .deferring_since = decision_.deferring_since};
  ExpiryDecision decision = decide_expiry(record, inputs);
  if (decision.needs_server_time) {
    inputs.server_time = lock_.server().time(lock_->key);
    decision = decide_expiry(record, inputs);
  }

  decision_ = std::move(decision);
  if (decision_.removals.empty()) consecutive_rewrites_ = 0;
}

void ExpiredEntries::warn_if_holder_expired(const Record& record) const noexcept {
  const std::size_t index = decision_.removals.front();
  const Entry& entry = record.entries[index];
  if (!entry.confirmed || entry.reserved || decision_.reason == ExpiryReason::released) return;

  const char* const reason = decision_.reason == ExpiryReason::not_renewed
                                 ? "this process saw no renewal for that long"
                                 : "its stored expiry time has passed";
  const auto wait_started_at = std::max(unchanged_since_[index], contended_since(lock_));
  warn_of_dead_holder(lock_, entry, reason, Clock::now() - wait_started_at);
}

std::optional<Record> ExpiredEntries::pruned_record_if_rewriting(const Record& record,
                                                                 std::uint64_t cas_id) {
  const bool is_rewrite_preferable = decision_.removals.size() > max_removals_per_append ||
                                     !decision_.inactive_waiters.empty() ||
                                     record.needs_compaction();
  const bool should_rewrite =
      (is_rewrite_preferable || cas_id_before_last_removal_ == cas_id) && consecutive_rewrites_ < 2;
  consecutive_rewrites_ = should_rewrite ? consecutive_rewrites_ + 1 : 0;
  if (!should_rewrite) {
    cas_id_before_last_removal_ = cas_id;
    return std::nullopt;
  }
  Record pruned_record = record;
  for (const std::size_t index : decision_.removals)
    pruned_record.remove(record.entries[index].acquisition_id);
  // If one of these waiters turns out to be alive and writes first, our `cas` fails.
  for (const std::size_t index : decision_.inactive_waiters)
    pruned_record.remove(record.entries[index].acquisition_id);
  return pruned_record;
}

std::string ExpiredEntries::removal_log_ops(const Record& record) const {
  std::string log_ops;
  for (std::size_t i = 0; i < std::min(max_removals_per_append, decision_.removals.size()); ++i) {
    const Entry& entry = record.entries[decision_.removals[i]];
    append_removal_op(log_ops, entry.acquisition_id, entry.count);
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
    (void)server.records().compare_and_swap(key, &record, lifetime_that_keeps_expiry(record), cas);
}

}  // namespace memcachedlock::detail
