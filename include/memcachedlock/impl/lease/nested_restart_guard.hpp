// Applies the restart guard of a nested lock to an enclosing lease that was acquired with a weaker
// one (PROTOCOL.md, "Rules of reentry").
#pragma once

#include <optional>

#include "single_lease.hpp"

namespace memcachedlock::detail {

/// Returns whether `lease` belongs to a ZLock that has not observed as strong a restart guard
/// as the nested lock `inner` requires (LockOptions::restart_guard).
[[nodiscard]] bool lacks_restart_guard(SingleLease& lease, const LockSpec& inner) noexcept;
/// Checks whether the nested lock `inner` may reenter `lease`. It may not if the server was
/// restarted too recently for its LockOptions::restart_guard. If it may, writes the `^granted`
/// marker, as an acquire would. If a restart or flush has erased this lock, marks the lease as
/// lost and returns nullopt. Throws Unavailable, ServerError.
[[nodiscard]] std::optional<Admission> admit_nested_lock(SingleLease& lease, const LockSpec& inner);
/// Records that `inner` was admitted, and allows the lock to be reclaimed after any later restart
/// or flush.
void adopt_restart_guard(SingleLease& lease, const LockSpec& inner) noexcept;

/// Returns whether the restart pause is over at the lease's server. Sends no request.
[[nodiscard]] Admission restart_pause_of(SingleLease& lease);

}  // namespace memcachedlock::detail
