// Checks whether an acquire and the holders of a lock use it in compatible ways.
#pragma once

#include <fmt/format.h>

#include <cassert>

#include "../base/owner_and_note.hpp"
#include "../spec/lock_spec.hpp"
#include "../wire/record.hpp"
#include "memcachedlock/detail/messages/wording.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

/// Whether the request's named owner already holds the lock in another mode (for example, shared
/// instead of exclusive), so that the request would wait for its own owner.
inline bool would_wait_for_itself(const Record& record, const LockRequest& lock_request) {
  return lock_request.owner.is_named() &&
         record.is_held_in_other_mode(encode_owner(lock_request.owner.name()),
                                      lock_request.lock->capacity);
}

/// Whether an acquire may wait for the holders of a record. It may not if:
/// - both allow several holders, but differ in mode or in the number of slots;
/// - only one of them uses a MajorityLock; or
/// - the acquire's owner already holds the lock in another mode and would wait for itself.
[[nodiscard]] inline bool is_mode_compatible(const Record& record,
                                             const LockRequest& lock_request) {
  if (record.entries.empty() || !record.entries.front().confirmed) return true;
  if (record.entries.front().belongs_to_majority_lock() != lock_request.lock->options.majority)
    return false;
  const Capacity holder_capacity = record.entries.front().capacity;
  const Capacity requested_capacity = lock_request.lock->capacity;
  return !would_wait_for_itself(record, lock_request) &&
         (holder_capacity == exclusive || requested_capacity == exclusive ||
          holder_capacity == requested_capacity);
}

/// Whether a new entry would hold the lock at once, together with the current holders.
[[nodiscard]] inline bool can_join_holders(const Record& record, const LockRequest& lock_request) {
  const OwnerId& owner = lock_request.owner;
  const Capacity capacity = lock_request.lock->capacity;
  if (owner.is_named() && record.is_held_by(encode_owner(owner.name()), capacity)) return true;
  return record.entries.size() < max_record_entries && record.has_room_for(capacity);
}

/// Throws the error of an acquire that may not wait: WouldDeadlock or SlotsDiffer.
[[noreturn]] inline void throw_mode_conflict(const Record& record,
                                             const LockRequest& lock_request) {
  assert(!is_mode_compatible(record, lock_request));
  const Capacity holder_capacity = record.entries.front().capacity;
  const Capacity requested_capacity = lock_request.lock->capacity;
  const std::string& key = lock_request.lock->key.text();
  const std::string& server = lock_request.lock.server().name();
  if (would_wait_for_itself(record, lock_request)) {
    throw WouldDeadlock(
        fmt::format("\"{}\" at {} is already held {} by this named owner, so "
                    "acquiring it {} would wait for itself; release it first",
                    key, server, mode_text(holder_capacity), mode_text(requested_capacity)),
        key, server);
  }
  if (record.entries.front().belongs_to_majority_lock() != lock_request.lock->options.majority) {
    throw SlotsDiffer(
        fmt::format("\"{}\" at {} is requested by a {}, but held by a {}; all users of a key must "
                    "set the same {}",
                    key, server, lock_request.lock->options.majority ? "MajorityLock" : "Lock",
                    lock_request.lock->options.majority ? "Lock" : "MajorityLock",
                    reworded("LockOptions::majority")),
        slots_of(requested_capacity), slots_of(holder_capacity), key, server);
  }
  throw SlotsDiffer(fmt::format("\"{}\" at {} is held {}, but requested {}; all users of a key "
                                "must set the same {}",
                                key, server, mode_text(holder_capacity),
                                mode_text(requested_capacity), reworded("LockOptions::slots")),
                    slots_of(requested_capacity), slots_of(holder_capacity), key, server);
}

}  // namespace memcachedlock::detail
