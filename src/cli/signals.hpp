// Signal handling for the command-line tool. Signals are blocked and read from a signalfd, so they
// never interrupt a system call.
#pragma once

#include <sys/types.h>

#include <csignal>

namespace memcachedlock::cli {

struct ReceivedSignal {
  int number = 0;                 ///< 0 if no signal was pending
  bool is_from_terminal = false;  ///< sent by the terminal to its whole foreground process group
  pid_t sender = 0;               ///< PID of the sender, or 0 for the kernel
};

/// Blocks signals permanently and returns a signalfd from which to read them. Call this before
/// starting any thread, so that all threads inherit the signal mask. Throws std::system_error.
///
/// The following signals are not affected: SIGKILL and SIGSTOP, synchronous signals such as SIGSEGV
/// and SIGPIPE, SIGTTIN and SIGTTOU, and any signal that is currently ignored.
int catch_signals();
/// Like catch_signals(), for a process that forwards signals to a command. Also ignores SIGPIPE,
/// and receives SIGCHLD even if that signal was ignored before.
int catch_signals_for_command();
/// Returns whether the default action of `signal`, as returned by read_signal(), is to terminate
/// the process.
bool is_fatal_signal(int signal);
/// Undoes catch_signals_for_command(), in a child that is about to run the command.
void restore_signals();
void block_all_signals();
/// Reads the next pending signal, if any, without blocking.
ReceivedSignal read_signal(int signal_fd);

/// While it exists, defers the signals that would terminate the process. This thread and those that
/// it starts block them, as the library's threads always do.
class DeferredSignals {
 public:
  DeferredSignals();
  /// Lets a pending signal terminate the process.
  ~DeferredSignals();
  DeferredSignals(const DeferredSignals&) = delete;
  DeferredSignals& operator=(const DeferredSignals&) = delete;

  /// Removes a deferred signal and returns its number, or returns 0 if none is pending.
  [[nodiscard]] int take() const;

 private:
  sigset_t signals_;
};

/// Suspends this process, as Ctrl-Z does, and returns true after it has been continued. Returns
/// false immediately if the process group is orphaned, because no shell could continue it. SIGTSTP
/// and SIGCONT must be blocked and have their default actions.
bool suspend_self() noexcept;
/// Terminates this process with `signal`, so that its parent sees which signal terminated the
/// command or interrupted the wait. Does not dump core.
[[noreturn]] void exit_by_signal(int signal);
/// Lets the user interrupt slow atexit handlers, by starting a thread that exits the process
/// immediately if a fatal signal arrives on `signal_fd`. The parent still sees the intended result:
/// termination by `signal_to_reraise`, or `exit_status` if `signal_to_reraise` is 0.
void make_exit_interruptible(int signal_fd, int exit_status, int signal_to_reraise = 0);

}  // namespace memcachedlock::cli
