// Supervision of the command while the lock is held.
#pragma once

#include <functional>

#include "cli/run/run_lock.hpp"
#include "cli/run/wake.hpp"

namespace memcachedlock::cli {

/// The operations that supervise() needs on the command, which is a child process or, with
/// --no-fork, a process identified by a pidfd.
struct Command {
  std::function<void(int signal)> send;
  std::function<void(ReceivedSignal signal)> forward;
  std::function<bool()> has_exited;
  std::function<bool()> terminate_remaining;       ///< see Child::terminate_remaining()
  std::function<pid_t()> find_remaining_process;   ///< see Child::find_remaining_process()
  std::function<void()> report_survivors = [] {};  ///< see Child::report_survivors()
  /// See KillDeadline::set_lease_left().
  std::function<void(milliseconds)> set_lease_left = [](milliseconds) {};
  std::function<bool()> was_killed_by_guard = [] { return false; };
};

/// Holds the lock until the command has exited. If a signal terminated the command, also waits for
/// its remaining processes to exit. If the lock is lost, handles all of these processes according
/// to RunOptions::on_lost. Returns whether the lock was lost.
bool supervise(const Command& command, const RunLock& lock, const EventSources& sources);

/// Reports that the command could not be executed, and returns the exit status. `exec_error` is the
/// errno of exec().
int report_exec_failure(const RunOptions& options, int exec_error);

}  // namespace memcachedlock::cli
