// All that the program does with its own signals. They are read from a descriptor, and interrupt
// nothing.
#pragma once

#include <sys/types.h>

#include <csignal>

namespace memcachedlock::cli {

struct ReceivedSignal {
  int number = 0;            ///< 0: no signal
  bool by_terminal = false;  ///< the terminal has sent it to its whole foreground group
  pid_t sender = 0;          ///< a process id; 0: the system
};

/// Blocks signals, and returns a descriptor from which they are read. They stay blocked. Call this
/// before any thread is started. Throws std::system_error.
///
/// These signals are left alone: SIGKILL and SIGSTOP; those that a process causes itself by an
/// error, such as SIGSEGV and SIGPIPE; SIGTTIN and SIGTTOU; and those that are ignored.
int catch_signals();
/// catch_signals() for a process that passes the signals on to a command. It always gets SIGCHLD,
/// and ignores SIGPIPE.
int catch_signals_for_command();
/// Returns whether `signal` ends a process that does not handle it.
bool is_fatal_signal(int signal);
/// Undoes catch_signals_for_command(), in a child that is about to run the command.
void restore_signals();
void block_all_signals();
/// Reads the next pending signal. Does not wait.
ReceivedSignal read_signal(int descriptor);

/// Stops this process, as ^Z does, until it is continued. If no shell could continue it, does not
/// stop and returns false. SIGTSTP and SIGCONT must be blocked, and have their default actions.
bool suspend_self() noexcept;
/// Ends this process by `signal`, so that its parent sees what has ended the command or the wait.
/// Writes no core dump of its own.
[[noreturn]] void exit_by_signal(int signal);
/// Lets a signal from `descriptor` cut the exit handlers short. The process still ends as planned:
/// by `final_signal`, or with `exit_status` if that is 0.
void allow_quick_exit(int descriptor, int exit_status, int final_signal = 0);

}  // namespace memcachedlock::cli
