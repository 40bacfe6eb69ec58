// Chooses the first request of an attempt to acquire a lock (PROTOCOL.md, "Rules of the record").
#pragma once

namespace memcachedlock::detail {

/// What the last read of the record showed about the holders and the queue.
enum class LastRead {
  none,                  ///< there was no read yet
  contended,             ///< another client holds the lock
  held_by_local_thread,  ///< a thread of this process holds it
  full                   ///< the queue accepts no more waiters
};

/// What this process expects from its recent acquires of the key. Anything but `nothing` requires
/// that the item was recently seen to be a lock record, because an append would corrupt another
/// application's item.
enum class Expectation { nothing, room_beside_holders, wait_in_queue };

struct AttemptState {
  bool is_in_record = false;
  LastRead last_read = LastRead::none;
  Expectation expectation = Expectation::nothing;
  bool exposes_lease = true;  ///< see LockSpec::exposes_lease
  /// The lock is fail-open and has LockOptions::max_pending.
  bool sheds_load = false;
};

/// Whether the attempt may append an entry without reading the record first.
[[nodiscard]] constexpr bool may_write_new_entry(bool is_in_record, LastRead last_read) {
  return !is_in_record && (last_read == LastRead::none || last_read == LastRead::contended);
}

/// No request replaces a record: `add` fails if there is one, and `enqueue` appends to it. Two
/// clients therefore cannot both find the key free.
enum class FirstRequest { read, read_with_metadata, add, enqueue, enqueue_or_add };

/// The request is normally an `add`. If that would probably fail, appending our entry first saves a
/// round trip.
[[nodiscard]] constexpr FirstRequest choose_first_request(const AttemptState& state) {
  using enum FirstRequest;
  // A poll that finds our grant can complete the acquire only if it also reads the server metadata.
  if (state.is_in_record) return state.exposes_lease ? read : read_with_metadata;
  // A holder in this process wakes us after its release, so the key is probably free. Joining the
  // queue instead would rule out a handoff if it is not.
  if (state.last_read == LastRead::held_by_local_thread) return add;
  if (!may_write_new_entry(state.is_in_record, state.last_read)) return read;

  if (state.expectation == Expectation::room_beside_holders) return enqueue_or_add;
  // An `add` that times out blocks a free key for one lease, during which `max_pending` would
  // reject the calls of other hosts. A fail-open lock must not fail because a link is slow.
  if (state.expectation == Expectation::wait_in_queue)
    return state.sheds_load ? enqueue : enqueue_or_add;
  return state.last_read == LastRead::none ? add : read;
}

}  // namespace memcachedlock::detail
