// The command that runs under the lock, as a child process.
#pragma once

#include <sys/types.h>
#include <unistd.h>

#include <functional>
#include <string>
#include <vector>

#include "cli/run/kill_deadline.hpp"
#include "cli/run/nesting.hpp"
#include "cli/run/processes.hpp"
#include "cli/run/run_options.hpp"
#include "cli/signals.hpp"

namespace memcachedlock::cli {

/// A child process that is killed if this process is killed.
///
/// If there is a controlling terminal, the child stays in this process's group, so that Ctrl-C and
/// job control work as they do with flock(1). Without a terminal (cron, systemd), the child leads
/// its own process group, so that signals reach all processes that it starts.
///
/// This process becomes a subreaper, so the kernel makes it the parent of the command's orphaned
/// processes. All of the command's processes therefore remain its descendants, and can be found in
/// any process group or session.
///
/// A second child, the guard process, kills the command's processes if this process is killed
/// or the KillDeadline expires. PR_SET_PDEATHSIG alone is not enough, because the kernel clears it
/// for setuid programs such as sudo.
class Child {
 public:
  /// Records where main()'s arguments are in memory, so that change_process_name() can overwrite
  /// them.
  static void remember_argv_memory(int count, char** arguments);
  /// Changes the name and the command line of the calling helper process, so that it survives when
  /// a tool such as pkill(1) kills `run` by name or by command line.
  static void change_process_name();

  /// Starts the command. `signal_fd` is the descriptor from catch_signals(), and any signals
  /// pending on it are forwarded to the command. If this process is killed, the guard process calls
  /// `cleanup_after_kill` once all of the command's processes have exited. Throws
  /// std::system_error.
  Child(std::vector<std::string> command, int signal_fd, const KillDeadline& deadline,
        const std::function<void()>& cleanup_after_kill);
  ~Child();
  Child(const Child&) = delete;
  Child& operator=(const Child&) = delete;

  /// Returns the errno of a failed exec(), or 0. Valid only after the command has exited.
  [[nodiscard]] int exec_error() const noexcept { return exec_error_; }
  /// Forwards a signal to the command, unless the terminal has already delivered it there. After
  /// the command has exited, the signal goes to all of its remaining processes.
  void forward(ReceivedSignal signal, KillMode mode);
  /// Sends a signal to all of the command's processes, and continues any that are stopped.
  void send(int signal);
  /// Call this after send(SIGKILL). Warns of each process that has not exited within 1 s.
  void report_survivors() const;
  /// Call this after the command has exited. Returns whether a signal caused the exit. If so, sends
  /// SIGTERM to the remaining processes that did not receive that signal or that ignore Ctrl-C.
  ///
  /// If this process did not forward that signal (for example, because the command crashed),
  /// daemons that the command started keep running until this process receives a fatal signal or
  /// send() is called.
  [[nodiscard]] bool terminate_remaining();
  /// Call this after the command has exited. Returns one of its remaining processes as an argument
  /// for kill(), which is negative for a process group, or 0 if none remains.
  [[nodiscard]] pid_t find_remaining_process();
  /// Returns whether the command has exited. Call this after SIGCHLD. If job control has stopped
  /// the command, this process suspends itself too, and continues the command when it resumes.
  bool has_exited();
  /// The status that waitpid() has reported.
  [[nodiscard]] int status() const noexcept { return wait_status_; }

 private:
  /// Describes a forwarded signal and which processes received it.
  struct ForwardedSignal {
    int signal = 0;
    pid_t group = 0;               // the process group that has received it, if any
    bool was_sent_to_all = false;  // all processes of the command have received it
  };

  [[nodiscard]] ForwardedSignal forward_to_command(ReceivedSignal signal, KillMode mode) const;
  /// Forwards a signal to the processes that remain after the command has exited.
  [[nodiscard]] ForwardedSignal forward_to_remaining_processes(ReceivedSignal signal) const;
  /// Returns the ID of the process group that the command leads or led, or 0 if there is none. Some
  /// commands, such as timeout(1), create their own group.
  [[nodiscard]] pid_t group() const;
  /// Returns the argument for kill() while the command is running: its process group if it leads
  /// one, and otherwise its PID.
  [[nodiscard]] pid_t kill_target() const;
  /// Returns the command and its descendants.
  [[nodiscard]] std::vector<Process> processes() const;
  /// Sends a signal once to each process of the command, except the members of the process group
  /// `excluded_group`.
  void signal_all_processes(int signal, pid_t excluded_group = 0) const;
  void start_guard(const KillDeadline& deadline, const std::function<void()>& cleanup_after_kill);
  [[noreturn]] void run_guard_process(int pipe_from_parent, const KillDeadline& deadline,
                                      const std::function<void()>& cleanup_after_kill);
  void reap_other_children();
  void record_exit();

  // These two identify `run` in the guard process too, where the functions return other values.
  const pid_t run_pid_ = getpid();
  const std::string holder_id_ = own_holder_id();
  pid_t pid_ = -1;
  bool leads_process_group_ = false;
  bool has_exited_ = false;
  // Whether the command was stopped for using the terminal from the background (SIGTTIN or
  // SIGTTOU), and has been left stopped because no shell can move it to the foreground.
  bool is_waiting_for_terminal_ = false;
  int exec_error_pipe_ = -1;  // read end of the pipe that reports the errno of exec()
  int exec_error_ = 0;
  int wait_status_ = 0;
  pid_t guard_pid_ = -1;
  int guard_pipe_ = -1;
  // Whether this process already had children before it started the command, for example from a
  // shell's process substitution such as >(tee).
  bool has_unrelated_children_ = false;
  ForwardedSignal last_fatal_signal_;
  // Whether this process has received SIGTERM, SIGINT or, with KillMode::mixed, SIGQUIT.
  bool has_termination_request_ = false;
  // While this is set, daemons that the command started (orphans in their own sessions) are neither
  // signaled nor waited for.
  bool are_daemons_exempt_ = false;
};

}  // namespace memcachedlock::cli
