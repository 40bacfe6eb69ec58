// Decides what a renewal writes and when the holder may rely on it (PROTOCOL.md, "Rules of
// leases"). The caller alternates next_request(), which chooses a write, and evaluate(), which
// looks for it in the response, until the write has been applied. Only then does start_new_lease()
// advance the holder's local expiry time.
#include "lease_renewal.hpp"

#include <algorithm>
#include <cassert>
#include <utility>

#include "item_lifetime.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

/// Chooses between rewriting the whole record with `cas` and appending a log operation:
/// - A rewrite is required if the holder is the only entry, or if the item's expiry is unknown.
/// - A rewrite is preferred if the log needs compaction, the item expires soon, or the duration
///   stored in the entry does not cover the lease. After a conflict, an append is used instead.
/// - In all other cases, the renewal appends.
RecordWrite LeaseRenewal::next_request(const Instant& now, bool has_many_holders) {
  const bool is_first_request = !first_request_sent_at_;
  if (is_first_request) first_request_sent_at_ = now.local;

  // Start with a plain read if there are unacknowledged writes. A renewal recognizes its own write
  // by an increase of the entry's COUNT, which an unacknowledged write may also have caused. If we
  // mistook that write for ours, we would measure the new lease from now, while waiters measure it
  // from the earlier write and so consider it expired before we do.
  if (holder_->unacked_writes() > 0 && is_first_request) return {.key = holder_->terms().key};
  const Entry& entry = holder_->entry();

  const bool prefers_rewrite =
      holder_->record().needs_compaction() || !entry.is_bounded() ||
      exceeds_recorded_lease(entry) ||
      holder_->record().expiry < now.server.lease_end_time(item_ttl_with_margin(lease_length_) / 2);
  // On a key with many holders, the record has almost certainly changed since our last read, so a
  // `cas` would fail.
  const bool is_cas_likely_to_succeed =
      holder_->cas().sent_at != Clock::time_point::min() && !has_many_holders;
  const bool needs_rewrite = write_method_ == WriteMethod::rewrite || holder_->is_only_entry() ||
                             holder_->record().expiry == 0;
  was_last_request_rewrite_ = needs_rewrite || (write_method_ == WriteMethod::any &&
                                                prefers_rewrite && is_cas_likely_to_succeed);
  last_written_counter_value_ = entry.count + 1;
  holder_->note_write_sent();
  return was_last_request_rewrite_ ? rewrite_request(now) : append_request(entry);
}

bool LeaseRenewal::exceeds_recorded_lease(const Entry& entry) const {
  return holder_->terms().has_growing_lease && !is_reservation_ && lease_length_ > entry.lease;
}

LeaseRenewal::WriteMethod LeaseRenewal::write_method_for_retry(const Entry& entry) {
  // If an append did not renew the lease, for example because the item expires too soon, a second
  // append would not either, so rewrite the record.
  if (write_method_ == WriteMethod::rewrite || !was_last_request_rewrite_)
    return WriteMethod::rewrite;
  // After a failed rewrite we normally append, but a growing lease gets a second rewrite. Only a
  // rewrite can raise the lease duration stored in the entry, and waiters need that duration to
  // detect a crashed holder before the entry's END. The first rewrite fails whenever a waiter has
  // joined since our last read.
  return exceeds_recorded_lease(entry) && ++failed_rewrite_count_ < 2 ? WriteMethod::any
                                                                      : WriteMethod::append;
}

RecordWrite LeaseRenewal::append_request(const Entry& entry) const {
  RecordWrite request{
      .key = holder_->terms().key, .command = Command::append, .wait = lease_length_};
  const bool has_bounded_flag = lease_length_ <= entry.lease;
  if (is_reservation_) {
    append_reserve_op(request.log_ops, entry.acquisition_id, entry.count, expiry_filled_at_send,
                      has_bounded_flag);
    return request;
  }
  for (const std::string& id : holder_->finished_ids()) append_leave_op(request.log_ops, id);
  append_renew_op(request.log_ops, entry.acquisition_id, expiry_filled_at_send, has_bounded_flag);
  // Store the fencing token in the entry, so that inspect() can show it.
  if (holder_->fence().sequence != 0 && !entry.fence && entry.owner() == "-")
    append_fence_op(request.log_ops, entry.acquisition_id, holder_->fence());
  return request;
}

RecordWrite LeaseRenewal::rewrite_request(const Instant& now) {
  RecordWrite request{.key = holder_->terms().key,
                      .command = Command::cas,
                      .record = &sent_record_,
                      .cas = holder_->cas()};
  const milliseconds min_ttl =
      is_reservation_ ? lease_length_ : std::max(lease_length_, holder_->terms().min_item_ttl);
  request.lifetime = {holder_->id(), lease_length_, item_ttl_with_margin(min_ttl)};
  // Omit the TTL's safety margin only for an exclusive lock without waiters. Other kinds of lock
  // keep it, because more holders may join at any time and need the item to outlive their leases.
  if (holder_->is_only_entry() && holder_->terms().capacity == exclusive)
    request.lifetime.item = min_ttl;
  request.lifetime.item =
      std::max(request.lifetime.item, lifetime_that_keeps_expiry(holder_->record()).item);

  sent_record_ = holder_->record();
  Entry& new_entry = *sent_record_.find(holder_->id());
  if (!is_reservation_) new_entry.lease = std::max(new_entry.lease, lease_length_);
  new_entry.has_bounded_flag = lease_length_ <= new_entry.lease;
  new_entry.count = last_written_counter_value_;
  new_entry.confirmed = true;
  const auto hold_duration = std::chrono::ceil<milliseconds>(now.local - holder_->since());
  const milliseconds acquired_at = now.wall_clock - hold_duration;
  // Clamp at zero, because the wall clock may be wrong by decades.
  new_entry.since = std::max(acquired_at, milliseconds(0));
  new_entry.reserved = is_reservation_;
  if (holder_->fence().sequence != 0) new_entry.fence = holder_->fence();
  return request;
}

LeaseRenewal::Verdict LeaseRenewal::evaluate(const Snapshot& snapshot, const Instant& now) {
  assert(first_request_sent_at_);
  const bool was_request_a_write = last_written_counter_value_ != 0;
  if (was_request_a_write && !snapshot.is_write_in_doubt) holder_->note_write_acknowledged();

  auto record = parse_record(snapshot.lock);
  // A renewal removes these entries when it writes, but a plain read may still show them.
  for (const std::string& id : holder_->finished_ids()) {
    if (record) record->remove(id);
  }
  if (!record || !record->holds(holder_->id()))
    return holder_->cache_generation().may_have_ended_before(snapshot) ? Verdict::erased_by_restart
                                                                       : Verdict::lost;
  if (holder_->is_reclaiming()) return Verdict::erased_by_restart;

  // Keep the old metadata id. memcached reads the record before the metadata, so a flush between
  // the two reads would otherwise go unnoticed.
  holder_->note_seen_in({snapshot.incarnation, holder_->cache_generation().metadata_id});
  const std::int64_t end =
      was_last_request_rewrite_ ? sent_record_.find(holder_->id())->end : snapshot.end;
  was_write_dropped_ = was_request_a_write && snapshot.lock->cas.id == holder_->cas().id;
  holder_->note_read(*std::move(record), snapshot.lock->cas);
  return was_request_a_write ? evaluate_write(end, now) : Verdict::retry;
}

/// A renewal takes effect only if the record that was read back shows it, and the memcached item
/// lives at least as long as the new lease (PROTOCOL.md, "Rules of leases").
LeaseRenewal::Verdict LeaseRenewal::evaluate_write(std::int64_t end, const Instant& now) {
  const Entry& entry = holder_->entry();
  const std::int64_t expiry = holder_->record().expiry;
  const bool is_write_visible = entry.count >= last_written_counter_value_ &&
                                entry.reserved == is_reservation_ && entry.end >= end &&
                                entry.allows_lease_of(lease_length_);
  const bool does_item_outlive_lease =
      holder_->record().item_outlives_entry(entry, was_last_request_rewrite_);
  const bool is_write_newly_visible = is_write_visible && !was_write_visible_;
  was_write_visible_ = is_write_visible;

  // The entry's renewal counter may have been increased by an earlier, delayed write rather than by
  // this renewal. Waiters would then remove the entry after the duration stored in it, which is
  // shorter than the new lease. In that case, trust the renewal only once two consecutive responses
  // show it (PROTOCOL.md, "Rules of watched leases").
  const bool may_stem_from_unacked_write =
      holder_->unacked_writes() > 0 && entry.lease < lease_length_;
  if (is_write_newly_visible && may_stem_from_unacked_write) return Verdict::retry;
  if (is_write_visible && does_item_outlive_lease) return Verdict::applied;

  write_method_ = write_method_for_retry(entry);
  ttl_limited_lease_end_ = {};
  if (is_write_visible && expiry != 0) {
    const milliseconds item_ttl = now.server.time_left(expiry);
    ttl_limited_lease_end_ = std::min<Clock::time_point>(
        *first_request_sent_at_ + lease_length_,
        now.local + item_ttl - item_ttl / 100 - std::chrono::seconds(1));
  }
  return Verdict::retry;
}

bool LeaseRenewal::start_new_lease(Clock::time_point now, Clock::time_point late_renewal_deadline) {
  assert(first_request_sent_at_ && was_write_visible_);
  const auto end = *first_request_sent_at_ + lease_length_;

  // A response that arrives after the new lease has expired normally means that the lock is lost,
  // because the holder's work was unprotected in between. However, the response still proves that
  // no other client has held the key. That is enough for a reservation, under which no work runs,
  // and for a provisional lease, which no application code relies on and which is renewed again.
  const bool is_late = now >= std::max(end, late_renewal_deadline);
  if (is_late && !is_reservation_) return false;

  holder_->start_lease(end);
  return true;
}

}  // namespace memcachedlock::detail
