// Keeping a lock while its command runs.
#pragma once

#include <functional>

#include "cli/run/run_lock.hpp"
#include "cli/run/wake.hpp"

namespace memcachedlock::cli {

/// The command: how to send it signals, and whether it has ended.
struct Command {
  std::function<void(int signal)> send;
  std::function<void(ReceivedSignal signal)> forward;
  std::function<bool()> has_ended;
  std::function<bool()> terminate_remaining;  ///< see Child::terminate_remaining()
  std::function<pid_t()> find_survivor;       ///< see Child::find_survivor()
};

/// Keeps the lock until the command has ended. If a signal has ended the command, keeps the lock
/// until its other processes have ended too. If the lock is lost, ends all of them as
/// RunOptions::on_lost says. Returns whether the lock was lost.
bool supervise(const Command& command, const RunLock& lock, const EventSources& from);

/// Reports that the command could not be executed, and returns the exit status. `exec_error` is the
/// errno of exec().
int report_exec_failure(const RunOptions& options, int exec_error);

}  // namespace memcachedlock::cli
