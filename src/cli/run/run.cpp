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

/// How the command has ended.
struct Ending {
  bool begun = false;
  int exec_error = 0;  ///< errno of a failed exec()
  int status = 0;      ///< as waitpid() reports it
  bool lost = false;
};

/// The signal that has ended the command. It ends this process after the library's exit handler,
/// which may still have to record the minimum lock time.
int final_signal = 0;

void end_by_final_signal() {
  if (final_signal != 0) exit_by_signal(final_signal);
}

/// Returns whether the minimum lock time also applies if the command fails.
bool keeps_key(const RunOptions& options) {
  return options.at_least.count() > 0 && options.even_if_failed;
}

Ending run_under(RunLock& lock, int signals) {
  const RunOptions& options = lock.options;
  if (!lock.set.owns_lock()) {  // this process may have been stopped for a while
    warn(lock.name() + " was lost before the command started");
    lock.set.unlock();
    return {.lost = true};
  }
  std::function<void()> free_lock;
  if (!keeps_key(options))
    free_lock = [&lock, self = own_token_prefix()] { lock.release_keys_of_killed(self); };
  std::optional<Child> begun;
  try {
    begun.emplace(options.command, signals, free_lock);
  } catch (const std::exception&) {
    lock.set.waive_at_least();  // no job has run, so others may try at once
    throw;
  }
  Child& child = *begun;
  const Command command{[&](int signal) { child.send(signal); },
                        [&](ReceivedSignal signal) { child.forward(signal, options.kill_mode); },
                        [&] { return child.has_ended(); },
                        [&] { return child.terminate_remaining(); },
                        [&] { return child.find_survivor(); }};
  Ending ending{.begun = true};
  ending.lost = supervise(command, lock, {.signals = signals});
  ending.exec_error = child.exec_error();
  ending.status = child.status();
  // End the guard now, because it knows the command by its process id only. The system may soon
  // give that id to another process.
  begun.reset();
  const bool failed = ending.status != 0 && !keeps_key(options);
  if (ending.exec_error != 0 || failed) lock.waive_at_least();
  ending.lost = lock.release(ending.lost);
  return ending;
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
  const Ending ending = run_under(lock, signals);
  if (ending.exec_error != 0) return report_exec_failure(options, ending.exec_error);
  const bool is_lost = ending.lost && (!ending.begun || options.on_lost != OnLost::ignore);
  if (!is_lost && WIFSIGNALED(ending.status)) final_signal = WTERMSIG(ending.status);
  const int exit_status = is_lost ? status::lost : WEXITSTATUS(ending.status);
  if (lock.reserves) allow_quick_exit(signals, exit_status, final_signal);
  return exit_status;
}

}  // namespace memcachedlock::cli
