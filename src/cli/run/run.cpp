#include <sys/wait.h>

#include <csignal>
#include <cstdlib>
#include <functional>
#include <optional>

#include "cli/commands.hpp"
#include "cli/exit_status.hpp"
#include "cli/run/child.hpp"
#include "cli/run/kill_deadline.hpp"
#include "cli/run/nesting.hpp"
#include "cli/run/run_in_place.hpp"
#include "cli/run/run_lock.hpp"
#include "cli/run/supervise.hpp"
#include "cli/signals.hpp"
#include "cli/streams.hpp"

namespace memcachedlock::cli {

namespace {

/// The outcome of running the command.
struct CommandResult {
  bool has_started = false;
  int exec_error = 0;  ///< errno of a failed exec()
  int status = 0;      ///< as waitpid() reports it
  bool was_lock_lost = false;
};

/// The signal that terminated the command, or 0. This process raises it on itself only after the
/// library's exit handler has run, because that handler may still have to write the --at-least
/// reservation to memcached.
int signal_to_reraise_at_exit = 0;

void reraise_command_signal() {
  if (signal_to_reraise_at_exit != 0) exit_by_signal(signal_to_reraise_at_exit);
}

/// Returns whether the minimum lock time (--at-least) also applies if the command fails.
bool keeps_at_least_on_failure(const RunOptions& options) {
  return options.at_least.count() > 0 && options.at_least_even_if_failed;
}

CommandResult run_under_lock(RunLock& lock, int signal_fd) {
  const RunOptions& options = lock.options;
  // The lease may already have expired if this process was suspended after acquiring the lock.
  if (!lock.lock_set.owns_lock()) {
    warn(lock.name() + " was lost before the command started");
    lock.lock_set.unlock();
    return {.was_lock_lost = true};
  }
  std::function<void()> release_after_kill;
  if (!keeps_at_least_on_failure(options))
    release_after_kill = [&lock, acquisition_id_prefix = own_token_prefix()] {
      lock.release_keys_of_killed_process(acquisition_id_prefix);
    };
  std::optional<KillDeadline> kill_deadline;
  std::optional<Child> child_process;
  try {
    kill_deadline.emplace(options, lock.lock_set.remaining());
    child_process.emplace(options.command, signal_fd, *kill_deadline, release_after_kill);
  } catch (const std::exception&) {
    // The command never ran, so --at-least must not block other processes.
    lock.lock_set.waive_at_least();
    throw;
  }
  Child& child = *child_process;
  const Command command{[&](int signal) { child.send(signal); },
                        [&](ReceivedSignal signal) { child.forward(signal, options.kill_mode); },
                        [&] { return child.has_exited(); },
                        [&] { return child.terminate_remaining(); },
                        [&] { return child.find_remaining_process(); },
                        [&] { child.report_survivors(); },
                        [&](milliseconds time) { kill_deadline->set_lease_left(time); },
                        [&] { return kill_deadline->has_expired(); }};
  CommandResult result{.has_started = true};
  result.was_lock_lost = supervise(command, lock, {.signal_fd = signal_fd});
  // flock(1) stays locked until background processes exit, so a line that is copied from it can
  // lose its mutual exclusion unnoticed.
  if (options.is_shell_command && !result.was_lock_lost && child.find_remaining_process() != 0) {
    warn("the command left processes running, which " + lock.name(RunLock::KeySelection::all_keys) +
         " no longer protects; end the command with `wait`, use `setsid -w` instead of `setsid`, "
         "and avoid bash syntax such as &>, because the shell is /bin/sh");
  }
  result.exec_error = child.exec_error();
  result.status = child.status();
  // Stop the guard process (which kills the command if this process is killed) now, because it
  // identifies the command by its PID, which the kernel may soon reuse for an unrelated process.
  child_process.reset();
  const bool failure_waives_at_least = result.status != 0 && !keeps_at_least_on_failure(options);
  if (result.exec_error != 0 || failure_waives_at_least) lock.waive_at_least();
  result.was_lock_lost = lock.release(result.was_lock_lost);
  return result;
}

}  // namespace

int run(const CommonOptions& common, const RunOptions& options) {
  if (options.no_fork) return run_in_place(common, options);
  std::atexit(reraise_command_signal);
  const int signal_fd = catch_signals_for_command();
  RunLock lock(common, options);
  int signal = 0;
  const LockOutcome outcome = acquire(lock, {.signal_fd = signal_fd}, signal);
  if (outcome == LockOutcome::interrupted) exit_by_signal(signal);
  if (outcome == LockOutcome::timed_out) return options.wait_timeout_exit_status;

  export_lock_to_environment(lock.tokens(), own_holder_id(), options.majority);
  const CommandResult result = run_under_lock(lock, signal_fd);
  if (result.exec_error != 0) return report_exec_failure(options, result.exec_error);
  const bool should_report_loss =
      result.was_lock_lost && (!result.has_started || options.on_lost != OnLost::ignore);
  if (!should_report_loss && WIFSIGNALED(result.status))
    signal_to_reraise_at_exit = WTERMSIG(result.status);
  const int exit_status = should_report_loss ? status::lock_lost : WEXITSTATUS(result.status);
  if (lock.keeps_keys_beyond_lease)
    make_exit_interruptible(signal_fd, exit_status, signal_to_reraise_at_exit);
  return exit_status;
}

}  // namespace memcachedlock::cli
