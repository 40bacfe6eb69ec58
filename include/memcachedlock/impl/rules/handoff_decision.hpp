// Decides whether a holder may pass its lock to the next waiting thread of its process, without
// releasing it in between (PROTOCOL.md, "Rules of releases" and "Rules of reused entries").
#pragma once

#include <chrono>

#include "../platform/clock.hpp"
#include "holder_state.hpp"

namespace memcachedlock::detail {

/// Counts the consecutive handoffs of a lock between threads of this process, and records when
/// they began. `since` is set when the first holder's acquire completes.
struct Cohort {
  unsigned handoff_count = 0;
  Clock::time_point since{};
};

/// The thread that would receive the lock.
struct Receiver {
  Capacity capacity = exclusive;
  std::chrono::milliseconds lease{0};
  bool has_named_owner = false;
  bool is_queued_in_memcached = false;
  /// The receiver continues with the response that the holder gets, so it must use the same server,
  /// and both or neither must be in best-effort mode.
  bool can_use_holders_response = true;
  bool may_reuse_entry = false;  ///< see LockSpec::may_reuse_entry()
  /// It has the holder's client and `timeout`, and the server list has not changed.
  bool has_holders_configuration = false;
};

/// Returns whether `receiver` may replace the holder in the record, under a new acquisition id.
/// REQUIRES: the holder has not begun to reclaim its lock after a restart.
[[nodiscard]] bool may_hand_off(const HolderState& holder, const Receiver& receiver,
                                const Cohort& cohort, Clock::time_point now);

/// Whether any application code could have seen a lease, and so may rely on it.
enum class HeldLease { unexposed, exposed };

/// Returns whether `receiver` may take over the holder's entry unchanged, which needs no request.
/// REQUIRES: as for may_hand_off().
[[nodiscard]] bool may_reuse_holder_entry(const HolderState& holder, HeldLease lease,
                                          const Receiver& receiver, const Cohort& cohort,
                                          Clock::time_point now);

/// Returns the cohort of `receiver`, given the record that was read back after its handoff.
/// REQUIRES: that record shows the receiver as a holder.
[[nodiscard]] Cohort cohort_after_handoff(const Cohort& cohort, const Receiver& receiver,
                                          const Record& record);

}  // namespace memcachedlock::detail
