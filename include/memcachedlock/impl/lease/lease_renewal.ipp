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

/// Returns the next request. It rewrites the whole record if the holder is its only entry or the
/// item's expiry is unknown, and otherwise appends a log operation. It tries a rewrite first, and
/// appends only after a conflict, if the log needs compaction, if the item expires soon, or if an
/// append would leave the entry unbounded (valid for longer than its stored lease duration).
Server::Write LeaseRenewal::next() {
  HeldEntry& held = *held_;
  held.mutex.assert_held();
  // Waiters restart their timer for this lease when they see the entry's renewal counter increase.
  // An earlier write that got no response may already have increased it, so read the counter first.
  // Otherwise that increase could be mistaken for the result of this renewal.
  if (held.unacked_writes > 0 && !first_sent_at_) return {.key = &held.lock->key};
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
  written_count_ = entry.count + 1;
  ++held.unacked_writes;
  return is_rewrite_ ? rewrite_request() : append_request(entry);
}

bool LeaseRenewal::exceeds_recorded_lease(const Entry& entry) const {
  return held_->lock->grows() && !is_reservation_ && lease_ > entry.lease;
}

LeaseRenewal::WriteMethod LeaseRenewal::method_after_failure(const Entry& entry) {
  // If an append was not sufficient, a second append would not be either.
  if (method_ == WriteMethod::record || !is_rewrite_) return WriteMethod::record;
  // The first rewrite fails whenever a waiter has joined since our last read, so try a second one
  // if the lease duration is increasing. An append cannot raise the duration stored in the entry,
  // so waiters could not use that duration to detect a crashed holder, and would have to wait for
  // the entry's expiry time (PROTOCOL.md, "Rules of growing leases").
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
  append_renew_op(request.log_ops, entry.acquisition_id, end_filled_at_send, has_bounded_flag);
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
  next.count = written_count_;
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
  const bool has_written = written_count_ != 0;
  assert(!has_written || held.unacked_writes > 0);
  if (has_written && !found.was_resent) --held.unacked_writes;
  if (!first_sent_at_) first_sent_at_ = sent_at;

  auto record = parse_record(found.lock);
  if (!record || !record->holds(held.acquisition_id))
    return held.cache_generation.is_proven_by(found) ? Verdict::lost : Verdict::missing;
  if (held.is_reclaiming.load()) return Verdict::missing;

  held.cache_generation = CacheGeneration::of(found);
  const std::int64_t end = is_rewrite_ ? sent_.find(held.acquisition_id)->end : found.end;
  held.cas = found.lock->cas;
  held.record = *std::move(record);
  held.lock->stats.note_record_size(held.record);
  return has_written ? evaluate_write(end) : Verdict::again;
}

/// A renewal takes effect only if the record that was read back shows it, and the memcached item
/// lives at least as long as the new lease (PROTOCOL.md, "Rules of leases").
LeaseRenewal::Verdict LeaseRenewal::evaluate_write(std::int64_t end) {
  HeldEntry& held = *held_;
  held.mutex.assert_held();
  const Entry& entry = *held.record.find(held.acquisition_id);
  const std::int64_t expiry = held.record.expiry;
  const bool is_write_visible = entry.count >= written_count_ &&
                                entry.reserved == is_reservation_ && entry.end >= end &&
                                entry.allows(lease_);
  const bool item_lasts = held.record.outlasts(entry, is_rewrite_);
  const bool is_write_newly_visible = is_write_visible && !was_write_visible_;
  was_write_visible_ = is_write_visible;

  // The renewal counter may have been increased by an earlier, delayed write rather than by this
  // one. Waiters that saw that write would expire the entry after its shorter stored duration. If
  // that is possible, trust the renewal only once two consecutive responses show it (PROTOCOL.md,
  // "Rules of watched leases").
  const bool may_be_earlier_write = held.unacked_writes > 0 && entry.lease < lease_;
  if (is_write_newly_visible && may_be_earlier_write) return Verdict::again;
  if (is_write_visible && item_lasts) return Verdict::applied;

  method_ = method_after_failure(entry);
  partial_renewal_end_ = {};
  if (is_write_visible && expiry != 0) {
    const milliseconds item_ttl = held.lock.server().clock().time_left(expiry);
    partial_renewal_end_ = std::min<Clock::time_point>(
        *first_sent_at_ + lease_,
        Clock::now() + item_ttl - item_ttl / 100 - std::chrono::seconds(1));
  }
  return Verdict::again;
}

bool LeaseRenewal::begin(const RenewalPolicy& policy) {
  held_->mutex.assert_held();
  assert(first_sent_at_ && was_write_visible_ && held_->record.holds(held_->acquisition_id));
  const auto end = *first_sent_at_ + lease_;

  // A response that arrives after the new lease has expired normally means that the lock is lost.
  // However, it still proves that no other client has held the key. That is enough for a
  // reservation, and for a provisional lease (one that no application code relies on), which is
  // simply renewed again.
  const bool is_late = Clock::now() >= std::max(end, policy.resumable_until());
  if (is_late && !is_reservation_) return false;

  held_->until.store(end);
  held_->confirmed = true;
  if (!is_reservation_) held_->lease.store(lease_);
  return true;
}

}  // namespace memcachedlock::detail
