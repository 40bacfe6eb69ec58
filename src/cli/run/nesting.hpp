// The environment variables that describe the lock to the command. A nested `run` uses them to
// detect that it would deadlock with an enclosing `run`.
#pragma once

#include <sys/types.h>

#include <string>

#include "memcachedlock/inspect.hpp"

namespace memcachedlock::cli {

/// Returns an ID by which a nested `run` can recognize this process among the holders of a lock.
/// All acquisition IDs of this process begin with it. It is only part of their common random
/// prefix, so the command never sees the whole prefix. The host name and PID would not be unique,
/// because two containers can share both.
std::string own_holder_id();

/// Sets the environment variables for the command. `tokens` contains the fencing tokens, separated
/// by spaces. `holder_id` is the own_holder_id() of the process that holds the lock, and is
/// appended to MEMCACHEDLOCK_HOLDERS, which lists the identifiers of the enclosing runs.
/// MEMCACHEDLOCK_TOKEN is not set for a majority lock, whose tokens are meaningful only as a set,
/// or if `tokens` is empty.
void export_lock_to_environment(const std::string& tokens, const std::string& holder_id,
                                bool is_majority);

/// Returns whether this process was started under an enclosing `run`.
bool is_nested();

/// Returns the PID of an enclosing `run` that holds `lock`. That run waits for this process to
/// exit, so waiting for the lock would deadlock. Returns 0 if there is no such run, or if this run
/// needs only one slot of a semaphore and an unrelated holder could release one.
pid_t find_blocking_enclosing_run(const LockStatus& lock, bool needs_only_one_slot);

/// Returns whether MEMCACHEDLOCK_HOLDERS in the environment of `process` contains `holder_id`. If
/// so, the process descends from the `run` whose own_holder_id() is `holder_id`.
bool was_started_under_holder(pid_t process, const std::string& holder_id);

}  // namespace memcachedlock::cli
