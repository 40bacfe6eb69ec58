// The environment variables that describe the lock to the command. A nested `run` uses them to
// detect that it would deadlock with an enclosing `run`.
#pragma once

#include <sys/types.h>

#include <string>

#include "memcachedlock/inspect.hpp"

namespace memcachedlock::cli {

/// Returns an identifier for this process, which is the leading digits of its acquisition IDs. The
/// remaining digits are not disclosed. The host name and PID would not be unique, because two
/// containers can share both.
std::string holder_name();

/// Sets the environment variables for the command. `tokens` contains the fencing tokens, separated
/// by spaces. `holder` is the holder_name() of the process that holds the lock, and is appended to
/// the names of the enclosing runs. MEMCACHEDLOCK_TOKEN is not set for a majority lock, whose
/// tokens are meaningful only as a set.
void export_lock(const std::string& tokens, const std::string& holder, bool is_majority);

/// Returns whether this process was started under an enclosing `run`.
bool is_nested();

/// Returns the PID of an enclosing `run` that holds `lock`. That run waits for this process to
/// exit, so waiting for the lock would deadlock. Returns 0 if there is no such run, or if the lock
/// is a semaphore and an unrelated holder could release a slot.
pid_t find_blocking_outer_run(const LockStatus& lock);

/// Returns whether the environment of a process shows that it was started under the lock of
/// `holder`, which is a holder_name().
bool runs_under(pid_t process, const std::string& holder);

}  // namespace memcachedlock::cli
