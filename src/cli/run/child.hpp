// The command that runs under the lock, as a child process.
#pragma once

#include <sys/types.h>

#include <functional>
#include <string>
#include <vector>

#include "cli/run/processes.hpp"
#include "cli/run/run_options.hpp"
#include "cli/signals.hpp"

namespace memcachedlock::cli {

/// A child process that is killed if this process is killed.
///
/// With a controlling terminal, the child stays in the process group of this process. The keys of
/// the terminal and job control then work as with flock(1). Without a terminal (cron, systemd), the
/// child leads a process group of its own, so that signals reach all processes that it has started.
///
/// This process adopts the orphans among the command's processes. So they all stay its descendants,
/// and can be found whatever group or session they are in.
///
/// A second process, the guard, kills the command's processes if this process is killed. The
/// system's own way, PR_SET_PDEATHSIG, is not enough: the kernel clears it for setuid programs such
/// as sudo.
class Child {
 public:
  /// Stores the arguments of main(), because change_process_name() overwrites them.
  static void note_arguments(int count, char** arguments);
  /// Gives the calling process another name and command line. A tool that ends all processes with
  /// the name or the command line of `run`, such as pkill(1), then does not find it.
  static void change_process_name();

  /// Starts the command. `signals` is the descriptor of catch_signals(); signals that are pending
  /// there are sent to the command. If this process is killed, the guard calls `after_kill` when no
  /// process of the command is left. Throws std::system_error.
  Child(std::vector<std::string> command, int signals, const std::function<void()>& after_kill);
  ~Child();
  Child(const Child&) = delete;
  Child& operator=(const Child&) = delete;

  /// After the end: the errno of a failed exec(), or 0.
  [[nodiscard]] int exec_error() const noexcept { return exec_error_; }
  /// Passes a signal on. A signal that the terminal has sent to both processes is not sent again.
  /// After the end, the signal goes to all processes that are left.
  void forward(ReceivedSignal signal, KillMode mode);
  /// Sends a signal to all processes of the command. Continues them if they are stopped.
  void send(int signal);
  /// After the end: returns whether a signal has ended the command. If so, sends SIGTERM to the
  /// processes that the signal has not reached, or that ignore ^C. If this process was not
  /// signalled, daemons do not count as processes of the command until it is, or until send().
  [[nodiscard]] bool terminate_remaining();
  /// After the end: returns a process of the command that still runs, as a target for kill(), or 0.
  [[nodiscard]] pid_t survivor();
  /// Returns whether the command has ended. Call it after SIGCHLD. If job control has stopped the
  /// command, this process stops too, and continues the command when it is continued itself.
  bool has_ended();
  /// The status that waitpid() has reported.
  [[nodiscard]] int status() const noexcept { return status_; }

 private:
  /// The last signal that was passed on and may end a process.
  struct Passed {
    int signal = 0;
    pid_t group = 0;      // the process group that has received it, if any
    bool to_all = false;  // all processes of the command have received it
  };

  [[nodiscard]] Passed pass_to_command(ReceivedSignal signal, KillMode mode) const;
  /// For the processes that are left after the command has ended.
  [[nodiscard]] Passed pass_to_rest(ReceivedSignal signal) const;
  /// Returns the process group that the command leads or has led, as timeout(1) does, or 0.
  [[nodiscard]] pid_t group() const;
  /// The target for kill() before the end: that group, or else the process.
  [[nodiscard]] pid_t reached() const;
  /// Returns the command and its descendants.
  [[nodiscard]] std::vector<Process> processes() const;
  /// Sends a signal once to each process of the command, except those of the group `spared`.
  void send_to_all(int signal, pid_t spared = 0) const;
  void start_guard(const std::function<void()>& after_kill);
  [[noreturn]] void guard(int alive, const std::string& holder,
                          const std::function<void()>& after_kill);
  void reap_others();
  void note_end();

  pid_t pid_ = -1;
  bool own_group_ = false;
  bool has_ended_ = false;
  bool wants_terminal_ = false;  // stopped until it gets the terminal; we can't stop
  int exec_failure_ = -1;        // pipe for the errno of exec()
  int exec_error_ = 0;
  int status_ = 0;
  pid_t guard_ = -1;
  int guard_pipe_ = -1;
  bool had_children_ = false;  // before the command, such as a shell's >(tee)
  Passed passed_;
  bool has_end_request_ = false;  // by a signal such as SIGTERM
  bool spares_daemons_ = false;   // which are orphans in sessions of their own
};

}  // namespace memcachedlock::cli
