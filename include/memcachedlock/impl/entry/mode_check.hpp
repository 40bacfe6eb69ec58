// Applies rules/lock_modes.hpp to an acquire, and reports its conflicts.
#pragma once

#include <fmt/format.h>

#include <cassert>

#include "../base/owner_and_note.hpp"
#include "../rules/lock_modes.hpp"
#include "../spec/lock_spec.hpp"
#include "memcachedlock/detail/messages/wording.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

[[nodiscard]] inline RequestedMode mode_of(const LockRequest& lock_request) {
  return {.capacity = lock_request.lock->capacity,
          .is_majority = lock_request.lock->options.majority,
          .owner = encode_owner(lock_request.owner.name())};
}

/// Throws the error of an acquire that may not wait: WouldDeadlock or SlotsDiffer.
[[noreturn]] inline void throw_mode_conflict(ModeConflict conflict, const Record& record,
                                             const LockRequest& lock_request) {
  assert(conflict != ModeConflict::none);
  const Capacity holder_capacity = record.entries.front().capacity;
  const Capacity requested_capacity = lock_request.lock->capacity;
  const std::string& key = lock_request.lock->key.text();
  const std::string& server = lock_request.lock.server().name();
  if (conflict == ModeConflict::own_owner) {
    throw WouldDeadlock(
        fmt::format("\"{}\" at {} is already held {} by this named owner, so "
                    "acquiring it {} would wait for itself; release it first",
                    key, server, mode_text(holder_capacity), mode_text(requested_capacity)),
        key, server);
  }
  if (conflict == ModeConflict::majority) {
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
