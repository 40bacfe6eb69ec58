// Checks whether an acquire and the holders of a lock use it in compatible ways.
#pragma once

#include <fmt/format.h>

#include <cassert>

#include "../spec/lock_spec.hpp"
#include "../wire/record.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

/// Whether the owner holds the lock in another mode, so that it would wait for itself.
inline bool would_wait_for_itself(const Record& found, const LockRequest& lock_request) {
  return lock_request.owner.is_named() &&
         found.is_held_in_other_mode(lock_request.owner.word(), lock_request.lock->capacity);
}

/// Whether an acquire may wait for the holders of a record. It may not if:
/// - both allow several holders, but differ in mode or in the number of slots;
/// - only one of them uses a MajorityLock; or
/// - the acquire's owner already holds the lock in another mode and would wait for itself.
[[nodiscard]] inline bool is_mode_compatible(const Record& found, const LockRequest& lock_request) {
  if (found.entries.empty() || !found.entries.front().confirmed) return true;
  if (found.entries.front().needs_majority() != lock_request.lock->options.majority) return false;
  const Capacity theirs = found.entries.front().capacity;
  const Capacity ours = lock_request.lock->capacity;
  return !would_wait_for_itself(found, lock_request) &&
         (theirs == exclusive || ours == exclusive || theirs == ours);
}

/// Throws the error of an acquire that may not wait: WouldDeadlock or SlotsDiffer.
[[noreturn]] inline void raise_mode_conflict(const Record& found, const LockRequest& lock_request) {
  assert(!is_mode_compatible(found, lock_request));
  const Capacity theirs = found.entries.front().capacity;
  const Capacity ours = lock_request.lock->capacity;
  const std::string& key = lock_request.lock->key.text();
  const std::string& server = lock_request.lock.server().name();
  if (would_wait_for_itself(found, lock_request)) {
    throw WouldDeadlock(fmt::format("\"{}\" at {} is already held {} by this named owner, so "
                                    "acquiring it {} would wait for itself; release it first",
                                    key, server, mode_text(theirs), mode_text(ours)),
                        key, server);
  }
  if (found.entries.front().needs_majority() != lock_request.lock->options.majority) {
    throw SlotsDiffer(
        fmt::format("\"{}\" at {} is requested by a {}, but held by a {}; all users of a key must "
                    "set the same LockOptions::majority",
                    key, server, lock_request.lock->options.majority ? "MajorityLock" : "Lock",
                    lock_request.lock->options.majority ? "Lock" : "MajorityLock"),
        slots_of(ours), slots_of(theirs), key, server);
  }
  throw SlotsDiffer(fmt::format("\"{}\" at {} is held {}, but requested {}; all users of a key "
                                "must set the same LockOptions::slots",
                                key, server, mode_text(theirs), mode_text(ours)),
                    slots_of(ours), slots_of(theirs), key, server);
}

}  // namespace memcachedlock::detail
