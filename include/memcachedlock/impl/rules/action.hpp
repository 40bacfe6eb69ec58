// Decides what an acquire writes next when it does not hold the lock yet. The decision is based on
// the lock's record, the memcached item that has one entry for each holder and waiter.
#pragma once

#include <cstddef>
#include <optional>

namespace memcachedlock::detail {

/// The inputs of next_action(): what the last read of the record showed, and what the acquire is
/// allowed to do.
struct AcquireState {
  std::optional<std::size_t> position = {};  ///< our position in the queue, if any
  /// There are expired entries ahead of ours, and this acquire should remove them now.
  bool has_expired_entries = false;
  bool is_free = false;           ///< the record has no entry
  bool can_join_holders = false;  ///< the acquire can hold the lock along with the current holders
  bool is_full = false;           ///< the queue accepts no more waiters
  /// A thread of this process holds the lock and will wake this waiter when it releases.
  bool is_held_by_local_thread = false;
  /// False if our last append left the record unchanged, which means that the item is full.
  bool append_can_succeed = true;
  bool may_queue = false;  ///< the acquire may wait in the queue
  /// If we join the queue, the lock may be granted to us before our wait times out.
  bool may_be_granted_before_timeout = false;
  bool is_newly_queued = false;  ///< this read is the first that shows us in the queue
  /// We are waiting and must write to the lock's item, either because our queue entry or the item
  /// would otherwise expire, or because the item's log needs compaction.
  bool must_refresh_wait = false;
};

/// The next write of an acquire. `refresh_wait` renews our queue entry or the record, so that
/// neither expires while we wait.
enum class Action { remove_expired, enqueue, replace_empty_record, dequeue, refresh_wait, nothing };

/// Chooses the next write. An acquire that may not wait leaves the queue if it finds itself there.
constexpr Action next_action(const AcquireState& state) {
  if (state.has_expired_entries) return Action::remove_expired;
  if (state.position) {
    if (!state.may_queue || (state.is_full && state.is_newly_queued)) return Action::dequeue;
    return state.must_refresh_wait ? Action::refresh_wait : Action::nothing;
  }
  if (state.is_free) return Action::replace_empty_record;
  if (!state.append_can_succeed) return Action::nothing;
  if (state.can_join_holders) return Action::enqueue;
  const bool should_join_queue = state.may_queue && state.may_be_granted_before_timeout &&
                                 !state.is_full && !state.is_held_by_local_thread;
  return should_join_queue ? Action::enqueue : Action::nothing;
}

}  // namespace memcachedlock::detail
