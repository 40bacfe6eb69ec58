#include "expiry_decision.hpp"

#include <algorithm>
#include <cassert>

#include "waiter_timing.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

// Before a waiter removes an expired entry, it waits this long for each waiter ahead of it, so that
// usually only the first waiter sends the removal.
constexpr milliseconds removal_delay_per_waiter{250};
constexpr std::size_t max_waiters_to_defer_to = 8;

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
  return std::min(grant_confirmation_timeout(entry) / 3, max_pause_of_first_waiter);
}

std::span<const Entry> entries_before(const Record& record, std::string_view acquisition_id) {
  const Entry* const our_entry = record.find(acquisition_id);
  return our_entry != nullptr ? std::span(record.entries.data(), our_entry)
                              : std::span(record.entries);
}

/// Returns the time at which the lease or confirmation grace of `holder` expires by our own clock.
/// The lease began no later than `unchanged_since`.
Clock::time_point watched_expiry(const Entry& holder, Clock::time_point unchanged_since) {
  const milliseconds lease_or_grace =
      holder.confirmed ? holder.lease : grant_confirmation_timeout(holder);
  return unchanged_since + lease_or_grace + drift_allowance(lease_or_grace);
}

void add_removal(ExpiryDecision& decision, std::size_t index, ExpiryReason reason) {
  if (decision.removals.empty()) decision.reason = reason;
  decision.removals.push_back(index);
}

/// Sets `latest_poll_time` and `max_time_without_write`.
void plan_next_poll(const Record& record, const ExpiryInputs& inputs, ExpiryDecision& decision) {
  const auto poll_by = [&](Clock::time_point time) {
    decision.latest_poll_time = std::min(decision.latest_poll_time, time);
  };
  const std::size_t holders = record.holders();
  for (std::size_t i = 0; i < holders; ++i) {
    const Entry& holder = record.entries[i];
    const auto expires_at = watched_expiry(holder, inputs.unchanged_since[i]);
    poll_by(inputs.now < expires_at ? expires_at : inputs.now + max_pause_in_queue);
    if (holder.confirmed) continue;

    const auto confirmation_overdue_at =
        inputs.unchanged_since[i] + max_poll_interval_behind(holder);
    if (inputs.now >= confirmation_overdue_at) {
      decision.max_time_without_write =
          std::min(decision.max_time_without_write, grant_confirmation_timeout(holder));
    } else if (is_brief_lease(holder.lease)) {
      poll_by(confirmation_overdue_at);
    }
  }
  for (const Entry& entry : entries_before(record, inputs.acquisition_id)) {
    if (!entry.confirmed && is_brief_lease(entry.lease))
      poll_by(inputs.now + max_poll_interval_behind(entry));
  }
}

/// Finds the holders whose lease has expired by our own clock. They can be removed at once without
/// a burst of duplicate removals, because each waiter began timing the lease at a different moment.
void find_by_our_clock(const Record& record, const ExpiryInputs& inputs, ExpiryDecision& decision) {
  const std::size_t holders = record.holders();
  auto newest_overdue_grant_seen_at = Clock::time_point::min();
  for (std::size_t i = 0; i < holders; ++i) {
    const Entry& holder = record.entries[i];
    const bool may_be_timed_by_waiters =
        !holder.confirmed || holder.is_bounded() || holder.end == 0;
    if (!may_be_timed_by_waiters || inputs.now < watched_expiry(holder, inputs.unchanged_since[i]))
      continue;
    add_removal(decision, i,
                holder.confirmed ? ExpiryReason::not_renewed : ExpiryReason::not_confirmed);
    if (!holder.confirmed)
      newest_overdue_grant_seen_at =
          std::max(newest_overdue_grant_seen_at, inputs.unchanged_since[i]);
  }

  // While a new holder is late in confirming its grant, every live waiter writes to its own entry.
  // A waiter whose entry has not changed since that grant is therefore presumed dead.
  for (std::size_t i = holders; i < record.entries.size(); ++i) {
    if (inputs.unchanged_since[i] <= newest_overdue_grant_seen_at &&
        record.entries[i].acquisition_id != inputs.acquisition_id)
      decision.inactive_waiters.push_back(i);
  }
}

/// Returns how long to leave a removal to the live waiters among `entries_ahead`.
Clock::duration removal_delay(std::span<const Entry> entries_ahead, std::size_t holders,
                              const ExpiryInputs& inputs) {
  if (!inputs.defers_to_earlier_waiters) return {};
  std::size_t live_waiters = 0;
  for (std::size_t i = holders; i < entries_ahead.size(); ++i) {
    if (!entries_ahead[i].has_ended(inputs.estimated_server_time)) ++live_waiters;
  }
  return removal_delay_per_waiter *
         static_cast<int>(std::min(live_waiters, max_waiters_to_defer_to));
}

/// Finds the entries ahead of ours whose END has passed by the server's clock. A holder has stopped
/// relying on its lease by then, because it counts the lease from before its request was sent, and
/// END includes a margin for a fast server clock.
void find_by_server_clock(const Record& record, const ExpiryInputs& inputs,
                          ExpiryDecision& decision) {
  const auto holders = std::span(record.entries).first(record.holders());
  const auto entries_ahead = entries_before(record, inputs.acquisition_id);
  const auto has_any_ended = [&](std::int64_t time) {
    return std::ranges::any_of(entries_ahead,
                               [&](const Entry& entry) { return entry.has_ended(time); });
  };
  const auto deferring_since = inputs.deferring_since.value_or(inputs.now);
  const bool is_deferring =
      inputs.now < deferring_since + removal_delay(entries_ahead, holders.size(), inputs);
  if (inputs.deferring_since && is_deferring) return;

  // The estimate may be a second behind. A caller that is not queued, such as try_lock(), may not
  // poll again, so it also asks the server for the time if an entry expires within that second.
  const std::int64_t allowance = inputs.defers_to_earlier_waiters ? 0 : 1;
  decision.needs_server_time =
      !inputs.server_time && has_any_ended(inputs.estimated_server_time + allowance);
  if (!inputs.server_time || !has_any_ended(*inputs.server_time)) {
    // The delay starts again with the next expired entry. An unconfirmed holder may be dead too,
    // however, and we should not defer again to waiters that failed to remove the previous entry.
    if (std::ranges::all_of(holders, &Entry::confirmed)) decision.deferring_since.reset();
    return;
  }

  decision.deferring_since = deferring_since;
  if (is_deferring) return;
  for (std::size_t i = 0; i < entries_ahead.size(); ++i) {
    if (entries_ahead[i].has_ended(*inputs.server_time))
      add_removal(decision, i, ExpiryReason::past_end);
  }
}

}  // namespace

ExpiryDecision decide_expiry(const Record& record, const ExpiryInputs& inputs) {
  assert(inputs.unchanged_since.size() == record.entries.size());
  assert(!inputs.is_first_entry_released || !record.entries.empty());
  ExpiryDecision decision;
  decision.deferring_since = inputs.deferring_since;
  if (inputs.is_first_entry_released) {
    add_removal(decision, 0, ExpiryReason::released);
    return decision;
  }

  plan_next_poll(record, inputs, decision);
  find_by_our_clock(record, inputs, decision);
  if (decision.removals.empty()) find_by_server_clock(record, inputs, decision);
  return decision;
}

}  // namespace memcachedlock::detail
