// Decides what a renewal writes and when the holder may rely on it (PROTOCOL.md, "Rules of
// leases"). The caller alternates next(), which chooses a write, and evaluate(), which looks for it
// in the response, until the write has been applied. Only then does begin() advance the holder's
// local expiry time.
#include "lease_renewal.hpp"

#include <algorithm>
#include <cassert>
#include <utility>

#include "../entry/lock_item.hpp"
#include "../entry/removal.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

/// Rewrites the record if the holder is its only entry or the item's expiry is unknown, and appends
/// a log operation otherwise. If the log needs compaction, the item expires soon, or an append
/// would leave the entry unbounded, it tries a rewrite first and falls back to an append on a
/// conflict.
Server::Write LeaseRenewal::next() {
  HeldEntry& held = *held_;
  held.mutex.assert_held();
  // Waiters time the lease from the moment they see COUNT increase. If an unacknowledged write may
  // have increased it already, read first, so that the earlier increase is not mistaken for this
  // one.
  if (held.unacked_writes > 0 && !began_) return {.key = &held.lock->key};
  assert(held.record.includes(held.acquisition_id));
  const Entry& entry = *held.record.find(held.acquisition_id);

  const bool wants_rewrite =
      held.record.needs_compaction() || !entry.is_bounded() || exceeds_recorded_lease(entry) ||
      held.record.expiry < held.lock.server().clock().end_of(max_lifetime(lease_) / 2);
  // On a key with many holders, the record has almost certainly changed since our last read, so a
  // `cas` would fail.
  const bool may_cas =
      held.cas.sent_at != Clock::time_point::min() && !held.lock->stats.has_many_holders();
  const bool needs_rewrite =
      method_ == WriteMethod::record || held.is_alone() || held.record.expiry == 0;
  is_rewrite_ = needs_rewrite || (method_ == WriteMethod::any && wants_rewrite && may_cas);
  count_ = entry.count + 1;
  ++held.unacked_writes;
  return is_rewrite_ ? rewrite_request() : append_request(entry);
}

bool LeaseRenewal::exceeds_recorded_lease(const Entry& entry) const {
  return held_->lock->grows() && !is_reservation_ && lease_ > entry.lease;
}

LeaseRenewal::WriteMethod LeaseRenewal::method_after_failure(const Entry& entry) {
  // If an append was not sufficient, a second append would not be either.
  if (method_ == WriteMethod::record || !is_rewrite_) return WriteMethod::record;
  // The first rewrite fails whenever a waiter has joined since our last read, so a growing lease
  // tries a second one. An append would leave the entry unbounded, and waiters could then not
  // remove a crashed holder before its END (PROTOCOL.md, "Rules of growing leases").
  return exceeds_recorded_lease(entry) && ++failed_rewrites_ < 2 ? WriteMethod::any
                                                                 : WriteMethod::log_op;
}

Server::Write LeaseRenewal::append_request(const Entry& entry) const {
  Server::Write request{
      .key = &held_->lock->key, .command = Server::Command::append, .wait = lease_};
  const bool has_bounded_flag = lease_ <= entry.lease;
  if (is_reservation_) {
    append_reserve_op(request.log_ops, entry.acquisition_id, entry.count, end_filled_at_send,
                      has_bounded_flag);
    return request;
  }
  append_lease_op(request.log_ops, entry.acquisition_id, end_filled_at_send, has_bounded_flag);
  // Store the fencing token in the entry, so that inspect() can show it.
  if (!entry.fence && entry.owner() == "-")
    append_fence_op(request.log_ops, entry.acquisition_id, held_->fence);
  return request;
}

Server::Write LeaseRenewal::rewrite_request() {
  HeldEntry& held = *held_;
  held.mutex.assert_held();
  Server::Write request{
      .key = &held.lock->key, .command = Server::Command::cas, .record = &sent_, .cas = held.cas};
  const milliseconds needed = is_reservation_ ? lease_ : min_lifetime(*held.lock, lease_);
  request.lifetime = {held.acquisition_id, lease_, max_lifetime(needed)};
  // Only the item of an exclusive lock without waiters gets the minimum lifetime. Other holders may
  // join a shared lock at any time and rely on the item's expiry.
  if (held.is_alone() && held.lock->capacity == exclusive) request.lifetime.item = needed;
  request.lifetime.item = std::max(request.lifetime.item, unchanged_lifetime(held.record).item);

  sent_ = held.record;
  Entry& next = *sent_.find(held.acquisition_id);
  if (!is_reservation_) next.lease = std::max(next.lease, lease_);
  next.has_bounded_flag = lease_ <= next.lease;
  next.count = count_;
  next.confirmed = true;
  const auto held_for = std::chrono::ceil<milliseconds>(Clock::now() - held.since);
  const milliseconds since = held.lock.server().clock().wall_clock_now() - held_for;
  // Clamp at zero, because the wall clock may be wrong by decades.
  next.since = std::max(since, milliseconds(0));
  next.reserved = is_reservation_;
  next.fence = held.fence;
  return request;
}

LeaseRenewal::Verdict LeaseRenewal::evaluate(Clock::time_point sent_at, const Snapshot& found) {
  HeldEntry& held = *held_;
  held.mutex.assert_held();
  const bool has_written = count_ != 0;
  assert(!has_written || held.unacked_writes > 0);
  if (has_written && !found.was_resent) --held.unacked_writes;
  if (!began_) began_ = sent_at;

  auto record = parse_record(found.lock);
  if (!record || !record->holds(held.acquisition_id))
    return held.cache_generation.is_proven_by(found) ? Verdict::lost : Verdict::missing;
  if (held.is_reclaiming.load()) return Verdict::missing;

  held.cache_generation = CacheGeneration::of(found);
  const std::int64_t end = is_rewrite_ ? sent_.find(held.acquisition_id)->end : found.end;
  held.cas = found.lock->cas;
  held.record = *std::move(record);
  held.lock->stats.note_length(held.record);
  return has_written ? evaluate_write(end) : Verdict::again;
}

/// Applies the read-back rule (PROTOCOL.md, "Rules of leases") to a renewal.
LeaseRenewal::Verdict LeaseRenewal::evaluate_write(std::int64_t end) {
  HeldEntry& held = *held_;
  held.mutex.assert_held();
  const Entry& entry = *held.record.find(held.acquisition_id);
  const std::int64_t expiry = held.record.expiry;
  const bool has_landed = entry.count >= count_ && entry.reserved == is_reservation_ &&
                          entry.end >= end && entry.allows(lease_);
  const bool item_lasts = held.record.outlasts(entry, is_rewrite_);
  const bool is_newly_landed = has_landed && !has_landed_;
  has_landed_ = has_landed;

  // A delayed log operation may have increased COUNT instead of this write, and waiters may have
  // seen the entry as bounded by the shorter lease. In that case two consecutive responses must
  // show the write (PROTOCOL.md, "Rules of watched leases").
  const bool is_in_doubt = held.unacked_writes > 0 && entry.lease < lease_;
  if (is_newly_landed && is_in_doubt) return Verdict::again;
  if (has_landed && item_lasts) return Verdict::applied;

  method_ = method_after_failure(entry);
  partial_end_ = {};
  if (has_landed && expiry != 0) {
    const milliseconds item_ttl = held.lock.server().clock().time_left(expiry);
    partial_end_ = std::min<Clock::time_point>(
        *began_ + lease_, Clock::now() + item_ttl - item_ttl / 100 - std::chrono::seconds(1));
  }
  return Verdict::again;
}

bool LeaseRenewal::begin(const RenewalPolicy& policy) {
  held_->mutex.assert_held();
  assert(began_ && has_landed_ && held_->record.holds(held_->acquisition_id));
  const auto end = *began_ + lease_;

  // Even a late response proves that no other client has held the key. That is sufficient for a
  // reservation, and for a provisional lease, which the next renewal resumes.
  const bool is_late = Clock::now() >= std::max(end, policy.resumable_until());
  if (is_late && !is_reservation_) return false;

  held_->until.store(end);
  held_->confirmed = true;
  if (!is_reservation_) held_->lease.store(lease_);
  return true;
}

}  // namespace memcachedlock::detail
