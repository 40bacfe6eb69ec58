// Decides whether an acquire and the holders of a lock use it in compatible ways (PROTOCOL.md, "Who
// holds the lock").
#pragma once

#include <string>

#include "../wire/record.hpp"

namespace memcachedlock::detail {

struct RequestedMode {
  Capacity capacity = exclusive;
  bool is_majority = false;
  std::string owner = "-";  ///< as in Entry::owner()
};

/// Why an acquire may not wait for the holders of a record.
enum class ModeConflict {
  none,
  own_owner,  ///< Its owner holds the lock in another mode, so it would wait for itself.
  majority,   ///< Only one side uses a majority lock.
  slots       ///< Both sides allow several holders, but differ in mode or in the number of slots.
};

/// An unconfirmed holder causes no conflict, because it may have crashed while it waited.
[[nodiscard]] inline ModeConflict find_mode_conflict(const Record& record,
                                                     const RequestedMode& mode) {
  if (record.entries.empty() || !record.entries.front().confirmed) return ModeConflict::none;
  if (mode.owner != "-" && record.is_held_in_other_mode(mode.owner, mode.capacity))
    return ModeConflict::own_owner;

  const Entry& holder = record.entries.front();
  if (holder.belongs_to_majority_lock() != mode.is_majority) return ModeConflict::majority;
  const bool do_both_share = holder.capacity != exclusive && mode.capacity != exclusive;
  return do_both_share && holder.capacity != mode.capacity ? ModeConflict::slots
                                                           : ModeConflict::none;
}

/// Whether a new entry would hold the lock at once, together with the current holders.
[[nodiscard]] inline bool can_join_holders(const Record& record, const RequestedMode& mode) {
  if (mode.owner != "-" && record.is_held_by(mode.owner, mode.capacity)) return true;
  return record.entries.size() < max_record_entries && record.has_room_for(mode.capacity);
}

}  // namespace memcachedlock::detail
