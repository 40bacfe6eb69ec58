// Environment variables that describe the lock to the command. By them, a nested run knows if it
// would wait for itself.
#pragma once

#include <sys/types.h>

#include <string>

#include "memcachedlock/inspect.hpp"

namespace memcachedlock::cli {

/// Returns a name for this process: the first digits of its acquisition ids. The other digits stay
/// secret. Host and process id would not do, because two containers may have the same ones.
std::string holder_name();

/// Sets the environment variables of the command. `tokens` are the fencing tokens, separated by
/// spaces. `holder` is the holder_name() of the process that holds the lock, and is added to those
/// of outer runs. MEMCACHEDLOCK_TOKEN is not set for a majority lock, because its tokens can only
/// be compared together.
void export_lock(const std::string& tokens, const std::string& holder, bool is_majority);

/// Returns whether this process runs under a lock.
bool is_nested();

/// Returns the process id of an outer run that holds `lock` and waits for this process. A wait for
/// the lock would then have no end. Returns 0 if there is no such run, or if another holder may
/// leave its slot.
pid_t find_blocking_outer_run(const LockStatus& lock);

/// Returns whether the environment of a process shows that it was started under the lock of
/// `holder`, which is a holder_name().
bool runs_under(pid_t process, const std::string& holder);

}  // namespace memcachedlock::cli
