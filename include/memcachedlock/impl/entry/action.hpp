// Decides what an acquire writes next, after it has read the record and does not hold the lock.
#pragma once

#include <cstddef>
#include <optional>

namespace memcachedlock::detail {

/// What the record has shown, and what the acquire may do.
struct AcquireState {
  std::optional<std::size_t> position = {};  ///< our position in the queue, if any
  bool has_expired = false;                  ///< we are to remove expired entries before ours
  bool is_free = false;                      ///< the record has no entry
  bool may_share = false;                    ///< there is room beside the holders
  bool is_full = false;                      ///< the queue takes no more waiters
  bool is_held_here = false;       ///< a thread of this process holds the lock, and will wake us
  bool append_can_succeed = true;  ///< false if our last append has left the record unchanged
  bool may_queue = false;          ///< the acquire may wait in the queue
  bool has_time = false;           ///< the lock may be granted in time
  bool is_new = false;             ///< this read is the first that shows us in the queue
  bool must_write = false;         ///< we must write soon, or our entry or the item expires
};

/// `refresh_wait` renews our entry, so that other waiters don't remove it as expired.
enum class Action { remove_expired, enqueue, replace_empty_record, dequeue, refresh_wait, nothing };

/// An acquire that does not wait leaves no entry in the record.
constexpr Action next_action(const AcquireState& at) {
  if (at.has_expired) return Action::remove_expired;
  if (at.position) {
    if (!at.may_queue || (at.is_full && at.is_new)) return Action::dequeue;
    return at.must_write ? Action::refresh_wait : Action::nothing;
  }
  if (at.is_free) return Action::replace_empty_record;
  if (!at.append_can_succeed) return Action::nothing;
  if (at.may_share) return Action::enqueue;
  const bool queues = at.may_queue && at.has_time && !at.is_full && !at.is_held_here;
  return queues ? Action::enqueue : Action::nothing;
}

}  // namespace memcachedlock::detail
