#include "cli/run/child.hpp"

#include <fcntl.h>
#include <fmt/format.h>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <csignal>
#include <cstring>
#include <exception>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <system_error>
#include <thread>

#include "cli/run/nesting.hpp"
#include "cli/run/systemd_ids.hpp"
#include "cli/show.hpp"
#include "cli/streams.hpp"

namespace memcachedlock::cli {

namespace {

/// The memory that holds the command line of this process.
std::span<char> argv_memory;

constexpr std::string_view helper_process_name = "lock-guard";

// The one-byte messages that the guard process (which kills the command if this process is killed)
// reads from its pipe.
constexpr char command_exited_message = 'e';
constexpr char guard_may_exit_message = 'x';

[[noreturn]] void throw_errno(const char* what) {
  throw std::system_error(errno, std::generic_category(), what);
}

bool has_terminal() {
  const int tty_fd = open("/dev/tty", O_RDWR | O_CLOEXEC | O_NOCTTY);
  if (tty_fd < 0) return false;
  close(tty_fd);
  return true;
}

/// Returns whether a signal goes to the command's whole process group. SIGTSTP and SIGCONT always
/// do. The lease is not renewed while this process is suspended, so all of the command's processes
/// must be suspended with it.
bool should_signal_whole_group(int signal, KillMode mode) {
  return mode == KillMode::control_group || signal == SIGTSTP || signal == SIGCONT;
}

struct Pipe {
  Pipe() {
    std::array<int, 2> ends{};
    if (pipe2(ends.data(), O_CLOEXEC) != 0) throw_errno("pipe2");
    read = ends[0];
    write = ends[1];
  }
  int read;
  int write;
};

bool has_children() {
  siginfo_t info{};
  return waitid(P_ALL, 0, &info, WEXITED | WNOHANG | WNOWAIT) == 0;
}

/// Filters out the helper processes (named "lock-guard") of any `memcachedlock run` that the
/// command itself has started. They must survive to release their locks, and then exit by
/// themselves.
std::vector<Process> without_lock_helpers(std::vector<Process> processes) {
  std::erase_if(processes,
                [](const Process& process) { return process.name == helper_process_name; });
  return processes;
}

/// Kills the processes that `find_processes` returns, and those that they start meanwhile.
void kill_all(const std::function<std::vector<Process>()>& find_processes) {
  std::set<pid_t> killed_pids;
  for (bool has_killed_new_process = true; has_killed_new_process;) {
    has_killed_new_process = false;
    for (const Process& process : find_processes()) {
      if (killed_pids.insert(process.id).second && kill(process.id, SIGKILL) == 0)
        has_killed_new_process = true;
    }
  }
}

/// Polls `is_finished` for up to `timeout`, and returns whether it became true.
bool poll_until(const std::function<bool()>& is_finished, milliseconds timeout) {
  constexpr milliseconds poll_interval{50};
  for (; timeout.count() > 0; timeout -= poll_interval) {
    if (is_finished()) return true;
    std::this_thread::sleep_for(poll_interval);
  }
  return false;
}

/// Executes the command in the child process. Must not allocate memory, because another thread may
/// have held the allocator's lock at the fork.
[[noreturn]] void exec_child(char* const* arguments, bool leads_process_group,
                             const Pipe& may_start_pipe, int exec_error_fd) {
  if (leads_process_group) setpgid(0, 0);
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  // Wait until the parent has started the guard process, which kills the command if the parent is
  // killed. The command must never run without that protection.
  close(may_start_pipe.write);
  char byte = 0;
  if (read(may_start_pipe.read, &byte, 1) != 1) _exit(1);
  restore_signals();
  execvp(arguments[0], arguments);
  const int error = errno;
  (void)!write(exec_error_fd, &error, sizeof error);
  _exit(1);
}

}  // namespace

void Child::remember_argv_memory(int count, char** arguments) {
  if (count == 0) return;
  // The arguments are adjacent in memory.
  const char* const end = arguments[count - 1] + std::strlen(arguments[count - 1]);
  argv_memory = {arguments[0], static_cast<std::size_t>(end - arguments[0])};
}

void Child::change_process_name() {
  prctl(PR_SET_NAME, helper_process_name.data());
  std::ranges::fill(argv_memory, '\0');
  std::copy_n(helper_process_name.begin(), std::min(helper_process_name.size(), argv_memory.size()),
              argv_memory.begin());
}

Child::Child(std::vector<std::string> command, int signal_fd, const KillDeadline& deadline,
             const std::function<void()>& cleanup_after_kill)
    : leads_process_group_(!has_terminal()), has_unrelated_children_(has_children()) {
  prctl(PR_SET_CHILD_SUBREAPER, 1);
  std::vector<char*> arguments;
  arguments.reserve(command.size() + 1);
  for (std::string& word : command) arguments.push_back(word.data());
  arguments.push_back(nullptr);
  const Pipe exec_error_pipe;
  const Pipe may_start_pipe;
  const SystemdIds systemd_ids;
  pid_ = fork();
  if (pid_ < 0) throw_errno("fork");
  if (pid_ == 0) {
    systemd_ids.write_own_pid();
    exec_child(arguments.data(), leads_process_group_, may_start_pipe, exec_error_pipe.write);
  }
  close(exec_error_pipe.write);
  close(may_start_pipe.read);
  // The child also calls setpgid(), but the group must exist before this process signals it.
  if (leads_process_group_) setpgid(pid_, pid_);
  exec_error_pipe_ = exec_error_pipe.read;
  start_guard(deadline, cleanup_after_kill);
  // A child does not inherit pending signals, so forward them. The terminal may already have sent
  // the same signal to the child, but the child still blocks it, so the two are merged into one
  // delivery.
  for (int pending_signal = read_signal(signal_fd).number; pending_signal != 0;
       pending_signal = read_signal(signal_fd).number) {
    if (pending_signal != SIGCHLD) kill(pid_, pending_signal);
  }
  deadline.note_start();
  (void)!write(may_start_pipe.write, "x", 1);
  close(may_start_pipe.write);
}

Child::~Child() {
  close(exec_error_pipe_);
  (void)!write(guard_pipe_, &guard_may_exit_message, 1);
  close(guard_pipe_);
  while (guard_pid_ > 0 && waitpid(guard_pid_, nullptr, 0) < 0 && errno == EINTR) {
  }
}

void Child::start_guard(const KillDeadline& deadline,
                        const std::function<void()>& cleanup_after_kill) {
  const Pipe pipe_from_parent;
  guard_pid_ = fork();
  // Throwing cannot leave the command running without a guard process. Its process is still waiting
  // for permission to call exec(), and the kernel kills it when this process exits.
  if (guard_pid_ < 0) throw_errno("fork");
  if (guard_pid_ == 0) {
    close(pipe_from_parent.write);
    run_guard_process(pipe_from_parent.read, deadline, cleanup_after_kill);
  }
  close(pipe_from_parent.read);
  guard_pipe_ = pipe_from_parent.write;
}

void Child::run_guard_process(int pipe_from_parent, const KillDeadline& deadline,
                              const std::function<void()>& cleanup_after_kill) {
  block_all_signals();
  change_process_name();
  const pid_t initial_command_group = leads_process_group_ ? pid_ : getpgrp();
  setsid();
  // Detach from the standard streams, so that a reader of the command's output sees EOF without
  // waiting for the guard process to exit.
  const int null_fd = open("/dev/null", O_RDWR | O_CLOEXEC);
  for (const int stream : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO}) dup2(null_fd, stream);
  const auto is_suspended = [this] {
    const std::vector<Process> job = processes();
    return !job.empty() && std::ranges::all_of(job, &Process::is_stopped);
  };
  for (char byte = 0;;) {
    if (deadline.expires_before_input(pipe_from_parent, is_suspended)) send(SIGKILL);
    // All signals are blocked, so read() cannot fail with EINTR.
    if (read(pipe_from_parent, &byte, 1) != 1) break;
    if (byte == guard_may_exit_message) _exit(0);
    has_exited_ = true;
  }
  // EOF on the pipe means that `run`, the parent of this guard process, was killed. The command's
  // processes now have a different parent, so they can be found only by their process group and
  // their environment.
  if (!has_exited_) kill(pid_, SIGKILL);
  // Kill the command's process group too, in case it leads one.
  if (!has_exited_ || group() != 0) kill(-pid_, SIGKILL);
  try {
    const auto find_processes = [&] {
      return without_lock_helpers(process_trees([&](const Process& process) {
        return was_started_under_holder(process.id, holder_id_);
      }));
    };
    kill_all(find_processes);
    // Wait for the killed processes to exit before releasing the lock. The wait has a timeout,
    // because with a terminal the command shares its process group with unrelated processes that
    // may keep running.
    const auto have_all_processes_exited = [&] {
      return !has_living_members(initial_command_group) && find_processes().empty();
    };
    if (cleanup_after_kill && poll_until(have_all_processes_exited, std::chrono::seconds(10)))
      cleanup_after_kill();
  } catch (const std::exception&) {
    // If memcached is unavailable, the lock becomes free when its lease expires.
  }
  _exit(0);
}

void Child::record_exit() {
  has_exited_ = true;
  (void)!write(guard_pipe_, &command_exited_message, 1);
  while (read(exec_error_pipe_, &exec_error_, sizeof exec_error_) < 0 && errno == EINTR) {
  }
}

pid_t Child::group() const {
  if (!has_exited_) return leads_process_group_ || getpgid(pid_) == pid_ ? pid_ : 0;
  // The kernel reuses a PID only after the process group with that ID is empty. So if a process
  // with the command's PID exists now, it is unrelated and the command's group is gone.
  return getpgid(pid_) < 0 ? pid_ : 0;
}

pid_t Child::kill_target() const { return group() != 0 ? -pid_ : pid_; }

std::vector<Process> Child::processes() const {
  const pid_t command_group = group();
  const auto is_root = [&](const Process& process) {
    if (process.parent != run_pid_ || process.id == guard_pid_) return false;
    if (are_daemons_exempt_ && process.session != getsid(0) && process.session != pid_)
      return false;
    // As a subreaper, this process adopts all orphans among its descendants. If it has children
    // other than the command, an orphan may descend from one of those. A process then belongs to
    // the command only if its PID, process group or environment shows that.
    return !has_unrelated_children_ || (process.id == pid_ && !has_exited_) ||
           (command_group != 0 && process.group == command_group) ||
           was_started_under_holder(process.id, holder_id_);
  };
  return without_lock_helpers(process_trees(is_root, run_pid_));
}

void Child::signal_all_processes(int signal, pid_t excluded_group) const {
  // processes() finds nothing if /proc is unavailable, so signal the command or its process group
  // by ID first. The loop then covers the other processes.
  const pid_t command_group = group();
  const std::vector<Process> command_processes = processes();
  if (command_group != 0 && command_group != excluded_group) kill(-command_group, signal);
  if (command_group == 0 && !has_exited_) kill(pid_, signal);
  for (const Process& process : command_processes) {
    const bool was_already_signaled =
        command_group != 0 ? process.group == command_group : process.id == pid_ && !has_exited_;
    if (!was_already_signaled && (excluded_group == 0 || process.group != excluded_group))
      kill(process.id, signal);
  }
}

void Child::forward(ReceivedSignal signal, KillMode mode) {
  const bool ends_daemon_exemption = is_fatal_signal(signal.number) && are_daemons_exempt_;
  if (ends_daemon_exemption) are_daemons_exempt_ = false;

  const ForwardedSignal forwarded =
      has_exited_ ? forward_to_remaining_processes(signal) : forward_to_command(signal, mode);
  if (is_waiting_for_terminal_ && !has_exited_) kill(kill_target(), SIGCONT);

  if (is_fatal_signal(signal.number)) last_fatal_signal_ = forwarded;
  if (signal.number == SIGTERM || signal.number == SIGINT) has_termination_request_ = true;
  // Many daemons use SIGQUIT to request a graceful shutdown.
  if (signal.number == SIGQUIT && mode == KillMode::mixed) has_termination_request_ = true;
  // Daemons that the command started were exempt from signals until this one. If it is the SIGINT
  // of Ctrl-C, they may ignore it, so terminate_remaining() also sends SIGTERM to those that do.
  if (ends_daemon_exemption) (void)terminate_remaining();
}

Child::ForwardedSignal Child::forward_to_command(ReceivedSignal signal, KillMode mode) const {
  ForwardedSignal forwarded{.signal = signal.number};
  // If the command is in this process's group, it has already received the terminal's signal.
  if (signal.is_from_terminal && getpgid(pid_) == getpgrp()) {
    forwarded.group = getpgrp();
    return forwarded;
  }

  // The command may have left this process's group, as timeout(1) does. A signal from the terminal
  // is then meant for the whole group that the command leads.
  if (signal.is_from_terminal ||
      (leads_process_group_ && should_signal_whole_group(signal.number, mode)))
    forwarded.group = group();
  kill(forwarded.group != 0 ? -forwarded.group : pid_, signal.number);
  return forwarded;
}

Child::ForwardedSignal Child::forward_to_remaining_processes(ReceivedSignal signal) const {
  signal_all_processes(signal.number, signal.is_from_terminal ? getpgrp() : 0);
  if (signal.number == SIGTSTP) {
    suspend_self();
    signal_all_processes(SIGCONT);
  }
  return {.signal = signal.number, .was_sent_to_all = true};
}

void Child::send(int signal) {
  are_daemons_exempt_ = false;
  // The search for descendants can outlast the lease on a busy host. Stop the command meanwhile,
  // because killing it would detach them from it.
  if (signal == SIGKILL && (group() != 0 || !has_exited_)) kill(kill_target(), SIGSTOP);
  signal_all_processes(signal);
  if (signal == SIGKILL) {
    kill_all([this] { return processes(); });
  } else {
    signal_all_processes(SIGCONT);
  }
}

void Child::report_survivors() const {
  if (poll_until([this] { return processes().empty(); }, std::chrono::seconds(1))) return;
  for (const Process& process : processes()) {
    warn(fmt::format(
        "process {} ({}) survived SIGKILL and can overlap with the next holder; if it belongs to "
        "another user, kill it as that user, and put `memcachedlock run` inside sudo",
        process.id, printable(process.name)));
  }
}

bool Child::terminate_remaining() {
  // A command may handle a forwarded signal and then call exit(), which counts as termination by
  // that signal. The exception is exit status 0 after a signal such as SIGHUP, which often means
  // "reload" instead of "terminate".
  const bool was_asked_to_exit =
      has_termination_request_ || (last_fatal_signal_.signal != 0 && wait_status_ != 0);
  if (!was_asked_to_exit && !WIFSIGNALED(wait_status_)) return false;
  are_daemons_exempt_ = !was_asked_to_exit;
  const bool has_crashed =
      WIFSIGNALED(wait_status_) && WTERMSIG(wait_status_) != last_fatal_signal_.signal;
  const pid_t excluded_group =
      has_crashed && !has_termination_request_ ? 0 : last_fatal_signal_.group;
  if (!last_fatal_signal_.was_sent_to_all) signal_all_processes(SIGTERM, excluded_group);
  // A shell starts background jobs with SIGINT and SIGQUIT ignored. Send SIGTERM to such processes,
  // because otherwise no key press could interrupt the wait for them.
  if (last_fatal_signal_.signal == SIGINT || last_fatal_signal_.signal == SIGQUIT) {
    for (const Process& process : processes()) {
      const bool has_not_received_sigterm =
          last_fatal_signal_.was_sent_to_all ||
          (excluded_group != 0 && process.group == excluded_group);
      if (has_not_received_sigterm && process.ignores_sigint) kill(process.id, SIGTERM);
    }
  }
  signal_all_processes(SIGCONT);
  return true;
}

pid_t Child::find_remaining_process() {
  reap_other_children();
  const std::vector<Process> command_processes = processes();
  if (!command_processes.empty()) return command_processes.front().id;
  return group() != 0 && has_living_members(pid_) ? -pid_ : 0;
}

/// Reaps all exited children except the command itself, which has_exited() reaps.
void Child::reap_other_children() {
  for (;;) {
    siginfo_t info{};
    if (waitid(P_ALL, 0, &info, WEXITED | WNOHANG | WNOWAIT) != 0) return;
    if (info.si_pid == 0 || (info.si_pid == pid_ && !has_exited_)) return;
    // Forget the PID of a guard process that has died, because the kernel may reuse it.
    if (info.si_pid == guard_pid_) guard_pid_ = -1;
    waitpid(info.si_pid, nullptr, 0);
  }
}

bool Child::has_exited() {
  reap_other_children();
  while (!has_exited_) {
    const pid_t waited_pid = waitpid(pid_, &wait_status_, WNOHANG | WUNTRACED);
    if (waited_pid != pid_) return false;
    if (!WIFSTOPPED(wait_status_)) {
      record_exit();
      break;
    }
    const int stop_signal = WSTOPSIG(wait_status_);
    if (stop_signal == SIGTSTP || stop_signal == SIGTTIN || stop_signal == SIGTTOU) {
      const bool was_continued = suspend_self();
      // SIGTTIN and SIGTTOU stop a background command that uses the terminal. Continue such a
      // command only if a shell has continued this process, which may have moved both to the
      // foreground. Otherwise the command would stop again immediately.
      is_waiting_for_terminal_ = !was_continued && stop_signal != SIGTSTP;
      if (!is_waiting_for_terminal_) kill(kill_target(), SIGCONT);
    }
  }
  return true;
}

}  // namespace memcachedlock::cli
