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
  HeldEntry& own = *own_;
  own.mutex.assert_held();
  // Waiters time the lease from the moment they see COUNT increase. If an unacknowledged write may
  // have increased it already, read first, so that the earlier increase is not mistaken for this
  // one.
  if (own.unacked_writes > 0 && !began_) return {.key = &own.lock->key};
  assert(own.record.includes(own.acquisition_id));
  const Entry& entry = *own.record.find(own.acquisition_id);

  const bool wants_record =
      own.record.needs_compaction() || !entry.is_bounded() || exceeds_recorded_lease(entry) ||
      own.record.expiry < own.lock.server().clock().end_of(max_lifetime(lease_) / 2);
  // On a key with many holders, the record has almost certainly changed since our last read, so a
  // `cas` would fail.
  const bool may_cas =
      own.cas.sent_at != Clock::time_point::min() && !own.lock->stats.has_many_holders();
  const bool needs_record = way_ == Way::record || own.is_alone() || own.record.expiry == 0;
  is_record_ = needs_record || (way_ == Way::any && wants_record && may_cas);
  count_ = entry.count + 1;
  ++own.unacked_writes;
  return is_record_ ? whole_record() : append_request(entry);
}

bool LeaseRenewal::exceeds_recorded_lease(const Entry& entry) const {
  return own_->lock->grows() && !reserves_ && lease_ > entry.lease;
}

LeaseRenewal::Way LeaseRenewal::way_after_failure(const Entry& entry) {
  // If an append was not sufficient, a second append would not be either.
  if (way_ == Way::record || !is_record_) return Way::record;
  // The first rewrite fails whenever a waiter has joined since our last read, so a growing lease
  // tries a second one. An append would leave the entry unbounded, and waiters could then not
  // remove a crashed holder before its END (PROTOCOL.md, "Rules of growing leases").
  return exceeds_recorded_lease(entry) && ++failed_records_ < 2 ? Way::any : Way::log_op;
}

Server::Write LeaseRenewal::append_request(const Entry& entry) const {
  Server::Write request{
      .key = &own_->lock->key, .command = Server::Command::append, .wait = lease_};
  const bool has_bounded_flag = lease_ <= entry.lease;
  if (reserves_) {
    append_reserve_op(request.log_ops, entry.acquisition_id, entry.count, end_filled_at_send,
                      has_bounded_flag);
    return request;
  }
  append_lease_op(request.log_ops, entry.acquisition_id, end_filled_at_send, has_bounded_flag);
  // Store the fencing token in the entry, so that inspect() can show it.
  if (!entry.fence && entry.owner() == "-")
    append_fence_op(request.log_ops, entry.acquisition_id, own_->fence);
  return request;
}

Server::Write LeaseRenewal::whole_record() {
  HeldEntry& own = *own_;
  own.mutex.assert_held();
  Server::Write request{
      .key = &own.lock->key, .command = Server::Command::cas, .record = &sent_, .cas = own.cas};
  const milliseconds needed = reserves_ ? lease_ : min_lifetime(*own.lock, lease_);
  request.lifetime = {own.acquisition_id, lease_, max_lifetime(needed)};
  // Only the item of an exclusive lock without waiters gets the minimum lifetime. Other holders may
  // join a shared lock at any time and rely on the item's expiry.
  if (own.is_alone() && own.lock->capacity == exclusive) request.lifetime.item = needed;
  request.lifetime.item = std::max(request.lifetime.item, unchanged_lifetime(own.record).item);

  sent_ = own.record;
  Entry& next = *sent_.find(own.acquisition_id);
  if (!reserves_) next.lease = std::max(next.lease, lease_);
  next.has_bounded_flag = lease_ <= next.lease;
  next.count = count_;
  next.confirmed = true;
  const auto held_for = std::chrono::ceil<milliseconds>(Clock::now() - own.since);
  const milliseconds since = own.lock.server().clock().wall_clock_now() - held_for;
  // Clamp at zero, because the wall clock may be wrong by decades.
  next.since = std::max(since, milliseconds(0));
  next.reserved = reserves_;
  next.fence = own.fence;
  return request;
}

LeaseRenewal::Verdict LeaseRenewal::evaluate(Clock::time_point sent_at, const Snapshot& found) {
  HeldEntry& own = *own_;
  own.mutex.assert_held();
  const bool has_written = count_ != 0;
  assert(!has_written || own.unacked_writes > 0);
  if (has_written && !found.was_resent) --own.unacked_writes;
  if (!began_) began_ = sent_at;

  auto record = parse_record(found.lock);
  if (!record || !record->holds(own.acquisition_id))
    return own.cache_generation.is_proven_by(found) ? Verdict::lost : Verdict::missing;
  if (own.is_reclaiming.load()) return Verdict::missing;

  own.cache_generation = CacheGeneration::of(found);
  const std::int64_t end = is_record_ ? sent_.find(own.acquisition_id)->end : found.end;
  own.cas = found.lock->cas;
  own.record = *std::move(record);
  own.lock->stats.note_length(own.record);
  return has_written ? evaluate_write(end) : Verdict::again;
}

/// Applies the read-back rule (PROTOCOL.md, "Rules of leases") to a renewal.
LeaseRenewal::Verdict LeaseRenewal::evaluate_write(std::int64_t end) {
  HeldEntry& own = *own_;
  own.mutex.assert_held();
  const Entry& entry = *own.record.find(own.acquisition_id);
  const std::int64_t expiry = own.record.expiry;
  const bool has_landed = entry.count >= count_ && entry.reserved == reserves_ &&
                          entry.end >= end && entry.allows(lease_);
  const bool item_lasts = own.record.outlasts(entry, is_record_);
  const bool is_first_sight = has_landed && !has_landed_;
  has_landed_ = has_landed;

  // A delayed log operation may have increased COUNT instead of this write, and waiters may have
  // seen the entry as bounded by the shorter lease. In that case two consecutive responses must
  // show the write (PROTOCOL.md, "Rules of watched leases").
  const bool is_in_doubt = own.unacked_writes > 0 && entry.lease < lease_;
  if (is_first_sight && is_in_doubt) return Verdict::again;
  if (has_landed && item_lasts) return Verdict::applied;

  way_ = way_after_failure(entry);
  partial_end_ = {};
  if (has_landed && expiry != 0) {
    const milliseconds left = own.lock.server().clock().time_left(expiry);
    partial_end_ = std::min<Clock::time_point>(
        *began_ + lease_, Clock::now() + left - left / 100 - std::chrono::seconds(1));
  }
  return Verdict::again;
}

bool LeaseRenewal::begin(const RenewalPolicy& policy) {
  own_->mutex.assert_held();
  assert(began_ && has_landed_ && own_->record.holds(own_->acquisition_id));
  const auto end = *began_ + lease_;

  // Even a late response proves that no other client has held the key. That is sufficient for a
  // reservation, and for a provisional lease, which the next renewal resumes.
  const bool is_late = Clock::now() >= std::max(end, policy.resumable_until());
  if (is_late && !reserves_) return false;

  own_->until.store(end);
  own_->confirmed = true;
  if (!reserves_) own_->lease.store(lease_);
  return true;
}

}  // namespace memcachedlock::detail
