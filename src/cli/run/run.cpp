#include <sys/wait.h>

#include <csignal>
#include <cstdlib>
#include <functional>
#include <optional>

#include "cli/commands.hpp"
#include "cli/exit_status.hpp"
#include "cli/run/child.hpp"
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
  bool begun = false;
  int exec_error = 0;  ///< errno of a failed exec()
  int status = 0;      ///< as waitpid() reports it
  bool lost = false;
};

/// The signal that terminated the command, or 0. This process raises it on itself only after the
/// library's exit handler has run, because that handler may still have to store the minimum lock
/// time.
int final_signal = 0;

void end_by_final_signal() {
  if (final_signal != 0) exit_by_signal(final_signal);
}

/// Returns whether the minimum lock time also applies if the command fails.
bool keeps_key_on_failure(const RunOptions& options) {
  return options.at_least.count() > 0 && options.even_if_failed;
}

CommandResult run_under_lock(RunLock& lock, int signals) {
  const RunOptions& options = lock.options;
  // The lease may already have expired if this process was suspended after acquiring the lock.
  if (!lock.set.owns_lock()) {
    warn(lock.name() + " was lost before the command started");
    lock.set.unlock();
    return {.lost = true};
  }
  std::function<void()> free_lock;
  if (!keeps_key_on_failure(options))
    free_lock = [&lock, self = own_token_prefix()] { lock.release_keys_of_killed(self); };
  std::optional<Child> begun;
  try {
    begun.emplace(options.command, signals, free_lock);
  } catch (const std::exception&) {
    // The command never ran, so --at-least must not block other processes.
    lock.set.waive_at_least();
    throw;
  }
  Child& child = *begun;
  const Command command{[&](int signal) { child.send(signal); },
                        [&](ReceivedSignal signal) { child.forward(signal, options.kill_mode); },
                        [&] { return child.has_ended(); },
                        [&] { return child.terminate_remaining(); },
                        [&] { return child.find_survivor(); }};
  CommandResult result{.begun = true};
  result.lost = supervise(command, lock, {.signals = signals});
  result.exec_error = child.exec_error();
  result.status = child.status();
  // Stop the guard process now, because it identifies the command by its PID, which the kernel may
  // soon reuse for an unrelated process.
  begun.reset();
  const bool failed = result.status != 0 && !keeps_key_on_failure(options);
  if (result.exec_error != 0 || failed) lock.waive_at_least();
  result.lost = lock.release(result.lost);
  return result;
}

}  // namespace

int run(const CommonOptions& common, const RunOptions& options) {
  if (options.in_place) return run_in_place(common, options);
  std::atexit(end_by_final_signal);
  const int signals = catch_signals_for_command();
  RunLock lock(common, options);
  int signal = 0;
  const LockOutcome outcome = acquire(lock, {.signals = signals}, signal);
  if (outcome == LockOutcome::interrupted) exit_by_signal(signal);
  if (outcome == LockOutcome::timed_out) return options.conflict_status;

  export_lock(lock.tokens(), holder_name(), options.majority);
  const CommandResult result = run_under_lock(lock, signals);
  if (result.exec_error != 0) return report_exec_failure(options, result.exec_error);
  const bool is_lost = result.lost && (!result.begun || options.on_lost != OnLost::ignore);
  if (!is_lost && WIFSIGNALED(result.status)) final_signal = WTERMSIG(result.status);
  const int exit_status = is_lost ? status::lost : WEXITSTATUS(result.status);
  if (lock.reserves) allow_quick_exit(signals, exit_status, final_signal);
  return exit_status;
}

}  // namespace memcachedlock::cli
