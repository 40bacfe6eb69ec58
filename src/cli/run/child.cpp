#include "cli/run/child.hpp"

#include <fcntl.h>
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

#include "cli/run/nesting.hpp"
#include "cli/run/systemd_ids.hpp"

namespace memcachedlock::cli {

namespace {

/// The memory that holds the command line of this process.
std::span<char> own_arguments;

constexpr std::string_view helper_name = "lock-guard";

// The one-byte messages that the guard process reads from its pipe.
constexpr char command_has_ended = 'e';
constexpr char guard_may_exit = 'x';

[[noreturn]] void throw_errno(const char* what) {
  throw std::system_error(errno, std::generic_category(), what);
}

bool has_terminal() {
  const int terminal = open("/dev/tty", O_RDWR | O_CLOEXEC | O_NOCTTY);
  if (terminal < 0) return false;
  close(terminal);
  return true;
}

/// Returns whether a signal goes to the command's whole process group. SIGTSTP and SIGCONT do so in
/// every mode, because the lease is not renewed while the job is suspended, so no process may keep
/// running.
bool is_for_group(int signal, KillMode mode) {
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

/// Filters out the guard and keeper processes of nested runs. They must survive to release their
/// locks, and then exit by themselves.
std::vector<Process> without_helpers(std::vector<Process> processes) {
  std::erase_if(processes, [](const Process& process) { return process.name == helper_name; });
  return processes;
}

/// Kills the processes that `find` returns, and those that they start meanwhile.
void kill_all(const std::function<std::vector<Process>()>& find) {
  std::set<pid_t> killed;
  for (bool killed_any = true; killed_any;) {
    killed_any = false;
    for (const Process& process : find()) {
      if (killed.insert(process.id).second && kill(process.id, SIGKILL) == 0) killed_any = true;
    }
  }
}

/// Polls `is_finished` for up to 10 s, and returns whether it became true.
bool poll_until(const std::function<bool()>& is_finished) {
  constexpr int max_checks = 200;
  constexpr int poll_interval_ms = 50;
  for (int check = 0; check < max_checks; ++check) {
    if (is_finished()) return true;
    poll(nullptr, 0, poll_interval_ms);
  }
  return false;
}

/// Executes the command in the child process. Must not allocate memory, because another thread may
/// have held the allocator's lock at the fork.
[[noreturn]] void exec_child(char* const* arguments, bool own_group, const Pipe& start_pipe,
                             int failure) {
  if (own_group) setpgid(0, 0);
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  // Wait until the parent has started the guard process, so that the command never runs without
  // one.
  close(start_pipe.write);
  char byte = 0;
  if (read(start_pipe.read, &byte, 1) != 1) _exit(1);
  restore_signals();
  execvp(arguments[0], arguments);
  const int error = errno;
  (void)!write(failure, &error, sizeof error);
  _exit(1);
}

}  // namespace

void Child::note_arguments(int count, char** arguments) {
  if (count == 0) return;
  // The arguments are adjacent in memory.
  const char* const end = arguments[count - 1] + std::strlen(arguments[count - 1]);
  own_arguments = {arguments[0], static_cast<std::size_t>(end - arguments[0])};
}

void Child::change_process_name() {
  prctl(PR_SET_NAME, helper_name.data());
  std::fill(own_arguments.begin(), own_arguments.end(), '\0');
  std::copy_n(helper_name.begin(), std::min(helper_name.size(), own_arguments.size()),
              own_arguments.begin());
}

Child::Child(std::vector<std::string> command, int signals, const std::function<void()>& after_kill)
    : own_group_(!has_terminal()), had_children_(has_children()) {
  prctl(PR_SET_CHILD_SUBREAPER, 1);
  std::vector<char*> arguments;
  arguments.reserve(command.size() + 1);
  for (std::string& word : command) arguments.push_back(word.data());
  arguments.push_back(nullptr);
  const Pipe failure;
  const Pipe start_pipe;
  const SystemdIds systemd_ids;
  pid_ = fork();
  if (pid_ < 0) throw_errno("fork");
  if (pid_ == 0) {
    systemd_ids.claim();
    exec_child(arguments.data(), own_group_, start_pipe, failure.write);
  }
  close(failure.write);
  close(start_pipe.read);
  // The child also calls setpgid(), but the group must exist before this process signals it.
  if (own_group_) setpgid(pid_, pid_);
  exec_error_pipe_ = failure.read;
  start_guard(after_kill);
  // A child does not inherit pending signals, so forward them. The terminal may already have sent
  // the same signal to the child, but the child still blocks it, so the two are merged into one
  // delivery.
  for (int next = read_signal(signals).number; next != 0; next = read_signal(signals).number) {
    if (next != SIGCHLD) kill(pid_, next);
  }
  (void)!write(start_pipe.write, "x", 1);
  close(start_pipe.write);
}

Child::~Child() {
  close(exec_error_pipe_);
  (void)!write(guard_pipe_, &guard_may_exit, 1);
  close(guard_pipe_);
  while (guard_ > 0 && waitpid(guard_, nullptr, 0) < 0 && errno == EINTR) {
  }
}

void Child::start_guard(const std::function<void()>& after_kill) {
  const Pipe parent_pipe;
  // Read the name before forking, because holder_name() returns a different value in a child.
  const std::string holder = holder_name();
  guard_ = fork();
  // If the fork failed, the first child has not executed the command yet, and dies with this
  // process.
  if (guard_ < 0) throw_errno("fork");
  if (guard_ == 0) {
    close(parent_pipe.write);
    guard(parent_pipe.read, holder, after_kill);
  }
  close(parent_pipe.read);
  guard_pipe_ = parent_pipe.write;
}

void Child::guard(int parent_pipe, const std::string& holder,
                  const std::function<void()>& after_kill) {
  block_all_signals();
  change_process_name();
  const pid_t initial_group = own_group_ ? pid_ : getpgrp();
  setsid();
  // Detach from the standard streams, so that a reader of the command's output sees EOF without
  // waiting for the guard process to exit.
  const int null = open("/dev/null", O_RDWR | O_CLOEXEC);
  for (const int stream : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO}) dup2(null, stream);
  // All signals are blocked, so read() cannot fail with EINTR.
  for (char byte = 0; read(parent_pipe, &byte, 1) == 1;) {
    if (byte == guard_may_exit) _exit(0);
    has_ended_ = true;
  }
  // EOF on the pipe means that the parent was killed. Its children have been reparented, so the
  // command's processes are identified by their process group and their environment.
  if (!has_ended_) kill(pid_, SIGKILL);
  // Kill the command's process group too, in case it leads one.
  if (!has_ended_ || group() != 0) kill(-pid_, SIGKILL);
  try {
    const auto find = [&] {
      return without_helpers(
          process_trees([&](const Process& process) { return runs_under(process.id, holder); }));
    };
    kill_all(find);
    // The wait has a timeout, because with a terminal the process group may also contain unrelated
    // processes that keep running.
    const auto is_finished = [&] { return !has_living_members(initial_group) && find().empty(); };
    if (after_kill && poll_until(is_finished)) after_kill();
  } catch (const std::exception&) {
    // If memcached is unavailable, the lock becomes free when its lease expires.
  }
  _exit(0);
}

void Child::record_exit() {
  has_ended_ = true;
  (void)!write(guard_pipe_, &command_has_ended, 1);
  while (read(exec_error_pipe_, &exec_error_, sizeof exec_error_) < 0 && errno == EINTR) {
  }
}

pid_t Child::group() const {
  if (!has_ended_) return own_group_ || getpgid(pid_) == pid_ ? pid_ : 0;
  // The kernel reuses a PID only after the process group with that ID is empty. So if a process
  // with the command's PID exists now, it is unrelated and the command's group is gone.
  return getpgid(pid_) < 0 ? pid_ : 0;
}

pid_t Child::kill_target() const { return group() != 0 ? -pid_ : pid_; }

std::vector<Process> Child::processes() const {
  const pid_t self = getpid();
  const pid_t command_group = group();
  const std::string holder = holder_name();
  return without_helpers(process_trees([&](const Process& process) {
    if (process.parent != self || process.id == guard_) return false;
    if (spares_daemons_ && process.session != getsid(0) && process.session != pid_) return false;
    // If this process had children before the command, it adopts their orphans too. In that case, a
    // process counts only if its PID, process group or environment links it to the command.
    return !had_children_ || (process.id == pid_ && !has_ended_) ||
           (command_group != 0 && process.group == command_group) || runs_under(process.id, holder);
  }));
}

void Child::send_to_all(int signal, pid_t spared) const {
  // Signal the command or its process group directly, so that this works even without /proc.
  const pid_t command_group = group();
  const std::vector<Process> all = processes();
  if (command_group != 0 && command_group != spared) kill(-command_group, signal);
  if (command_group == 0 && !has_ended_) kill(pid_, signal);
  for (const Process& process : all) {
    const bool is_signaled =
        command_group != 0 ? process.group == command_group : process.id == pid_ && !has_ended_;
    if (!is_signaled && (spared == 0 || process.group != spared)) kill(process.id, signal);
  }
}

void Child::forward(ReceivedSignal signal, KillMode mode) {
  const bool adds_daemons = is_fatal_signal(signal.number) && spares_daemons_;
  if (adds_daemons) spares_daemons_ = false;

  const ForwardedSignal forwarded =
      has_ended_ ? forward_to_remaining(signal) : forward_to_command(signal, mode);
  if (wants_terminal_ && !has_ended_) kill(kill_target(), SIGCONT);

  if (is_fatal_signal(signal.number)) last_forwarded_ = forwarded;
  if (signal.number == SIGTERM || signal.number == SIGINT) has_termination_request_ = true;
  // Many daemons use SIGQUIT to request a graceful shutdown.
  if (signal.number == SIGQUIT && mode == KillMode::mixed) has_termination_request_ = true;
  // The daemons that were spared until now may ignore Ctrl-C, in which case they need SIGTERM.
  if (adds_daemons) (void)terminate_remaining();
}

Child::ForwardedSignal Child::forward_to_command(ReceivedSignal signal, KillMode mode) const {
  ForwardedSignal forwarded{.signal = signal.number};
  // If the command is in this process's group, it has already received the terminal's signal.
  if (signal.by_terminal && getpgid(pid_) == getpgrp()) {
    forwarded.group = getpgrp();
    return forwarded;
  }

  // The command may have left this process's group, as timeout(1) does. A signal from the terminal
  // is then meant for the whole group that the command leads.
  if (signal.by_terminal || (own_group_ && is_for_group(signal.number, mode)))
    forwarded.group = group();
  kill(forwarded.group != 0 ? -forwarded.group : pid_, signal.number);
  return forwarded;
}

Child::ForwardedSignal Child::forward_to_remaining(ReceivedSignal signal) const {
  send_to_all(signal.number, signal.by_terminal ? getpgrp() : 0);
  if (signal.number == SIGTSTP) {
    suspend_self();
    send_to_all(SIGCONT);
  }
  return {.signal = signal.number, .to_all = true};
}

void Child::send(int signal) {
  spares_daemons_ = false;
  send_to_all(signal);
  if (signal == SIGKILL) {
    kill_all([this] { return processes(); });
  } else {
    send_to_all(SIGCONT);
  }
}

bool Child::terminate_remaining() {
  // A command may catch a signal and then exit, which also counts as termination by that signal.
  // However, signals such as SIGHUP often mean "reload", so a successful exit after one of those is
  // a normal exit.
  const bool exited_on_request =
      has_termination_request_ || (last_forwarded_.signal != 0 && status_ != 0);
  if (!exited_on_request && !WIFSIGNALED(status_)) return false;
  spares_daemons_ = !exited_on_request;
  const bool has_crashed = WIFSIGNALED(status_) && WTERMSIG(status_) != last_forwarded_.signal;
  const pid_t spared = has_crashed && !has_termination_request_ ? 0 : last_forwarded_.group;
  if (!last_forwarded_.to_all) send_to_all(SIGTERM, spared);
  // A shell starts background jobs with SIGINT and SIGQUIT ignored. Send SIGTERM to such processes,
  // because otherwise no key press could interrupt the wait for them.
  if (last_forwarded_.signal == SIGINT || last_forwarded_.signal == SIGQUIT) {
    for (const Process& process : processes()) {
      const bool is_spared = last_forwarded_.to_all || (spared != 0 && process.group == spared);
      if (is_spared && process.ignores_interrupt) kill(process.id, SIGTERM);
    }
  }
  send_to_all(SIGCONT);
  return true;
}

pid_t Child::find_survivor() {
  reap_others();
  const std::vector<Process> all = processes();
  if (!all.empty()) return all.front().id;
  return group() != 0 && has_living_members(pid_) ? -pid_ : 0;
}

/// Reaps all exited children except the command itself, which has_ended() reaps.
void Child::reap_others() {
  for (;;) {
    siginfo_t info{};
    if (waitid(P_ALL, 0, &info, WEXITED | WNOHANG | WNOWAIT) != 0) return;
    if (info.si_pid == 0 || (info.si_pid == pid_ && !has_ended_)) return;
    if (info.si_pid == guard_) guard_ = -1;  // the guard was killed
    waitpid(info.si_pid, nullptr, 0);
  }
}

bool Child::has_ended() {
  reap_others();
  while (!has_ended_) {
    const pid_t changed = waitpid(pid_, &status_, WNOHANG | WUNTRACED);
    if (changed != pid_) return false;
    if (!WIFSTOPPED(status_)) {
      record_exit();
      break;
    }
    const int stop_signal = WSTOPSIG(status_);
    if (stop_signal == SIGTSTP || stop_signal == SIGTTIN || stop_signal == SIGTTOU) {
      const bool was_continued = suspend_self();
      // If this process could not suspend itself, a command that is waiting for the terminal still
      // does not have it, and would stop again immediately if it were continued.
      wants_terminal_ = !was_continued && stop_signal != SIGTSTP;
      if (!wants_terminal_) kill(kill_target(), SIGCONT);
    }
  }
  return true;
}

}  // namespace memcachedlock::cli
