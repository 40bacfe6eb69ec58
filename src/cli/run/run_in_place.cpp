#include "cli/run/run_in_place.hpp"

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <chrono>
#include <csignal>
#include <cstdlib>
#include <filesystem>
#include <string>
#include <string_view>
#include <system_error>
#include <thread>
#include <vector>

#include "cli/exit_status.hpp"
#include "cli/report_errors.hpp"
#include "cli/run/child.hpp"
#include "cli/run/nesting.hpp"
#include "cli/run/processes.hpp"
#include "cli/run/run_lock.hpp"
#include "cli/run/supervise.hpp"

namespace memcachedlock::cli {

namespace {

/// The connection between the process that becomes the command and the keeper, which holds the lock
/// for it. The socket preserves message boundaries, and the messages are:
///   held NAME TOKENS  from the keeper: it holds the lock
///   exit STATUS       from the keeper: it does not hold the lock, and the process is to exit
///   not begun         to the keeper: the command could not be executed
struct Channel {
  int command = -1;
  int keeper = -1;

  Channel() {
    std::array<int, 2> ends{};
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends.data()) != 0) {
      throw std::system_error(errno, std::generic_category(), "socketpair");
    }
    command = ends[0];
    keeper = ends[1];
  }
};

void send_message(int end, const std::string& text) {
  (void)!::send(end, text.data(), text.size(), MSG_NOSIGNAL);
}

/// Blocks until a message arrives. Returns an empty string if the peer has closed the socket.
std::string receive_message(int end) {
  std::string text(std::size_t{128} * 1'024, '\0');  // room for the tokens of 1000 keys
  ssize_t size = 0;
  do {
    size = recv(end, text.data(), text.size(), 0);
  } while (size < 0 && errno == EINTR);
  text.resize(static_cast<std::size_t>(std::max<ssize_t>(size, 0)));
  return text;
}

constexpr std::string_view held_prefix = "held ";
constexpr std::string_view exit_prefix = "exit ";

bool is_stopped(pid_t process) { return find_process(process).value_or(Process{}).is_stopped; }

/// Acquires the lock on behalf of `process`. If that process turns out to be stopped, releases the
/// lock so that it does not block others, and retries once the process has been continued.
LockOutcome acquire_for(pid_t process, RunLock& lock, const EventSources& sources) {
  int signal = 0;
  for (;;) {
    const LockOutcome outcome = acquire(lock, sources, signal);
    if (outcome != LockOutcome::acquired || !is_stopped(process)) return outcome;
    lock.set.waive_at_least();
    lock.set.unlock();
    constexpr std::chrono::milliseconds poll_interval{50};
    while (is_stopped(process)) std::this_thread::sleep_for(poll_interval);
  }
}

/// Holds the lock on behalf of `process` until its command has exited. If the lock is not acquired,
/// returns the status with which `process` should exit.
int hold_lock_for(pid_t process, const EventSources& sources, int channel,
                  const CommonOptions& common, const RunOptions& options) {
  RunLock lock(common, options);
  const LockOutcome outcome = acquire_for(process, lock, sources);
  if (outcome == LockOutcome::interrupted) return status::success;
  if (outcome == LockOutcome::timed_out) return options.conflict_status;
  send_message(channel, fmt::format("{}{} {}", held_prefix, holder_name(), lock.tokens()));
  const Command command{[&](int number) {
                          send(sources.process, number);
                          send(sources.process, SIGCONT);  // the process may be stopped
                        },
                        // `inspect` names the keeper as the holder, so a signal that somebody sends
                        // to the keeper is meant for the command.
                        [&](ReceivedSignal received) { forward_signal(received, sources.process); },
                        [&] { return has_ended(sources.process); }, [] { return false; },
                        [] { return pid_t{0}; }};
  const bool lost = supervise(command, lock, sources);
  if (!receive_message(channel).empty()) lock.waive_at_least();
  (void)lock.release(lost);
  if (lock.reserves) allow_quick_exit(sources.signals, status::success);
  return status::success;
}

/// Returns an exclusive upper bound for the open file descriptors.
int descriptor_limit() {
  std::error_code error;
  const std::filesystem::directory_iterator open_descriptors("/proc/self/fd", error);
  // The sysconf() limit is only a fallback, because it can be as high as a billion.
  if (error) return static_cast<int>(sysconf(_SC_OPEN_MAX));
  int limit = 0;
  for (const auto& entry : open_descriptors) {
    limit = std::max(limit, std::stoi(entry.path().filename().string()) + 1);
  }
  return limit;
}

/// Closes all inherited descriptors except the standard streams and `kept`. Otherwise they would
/// stay open as long as the keeper runs. musl, glibc before 2.34 and Linux before 5.9 have no
/// close_range().
void close_all_but(std::array<int, 2> kept) {
  for (int descriptor = descriptor_limit() - 1; descriptor > STDERR_FILENO; --descriptor) {
    if (descriptor != kept[0] && descriptor != kept[1]) close(descriptor);
  }
}

/// Starts the keeper process with a double fork, so that it does not become a child of the command.
void start_keeper(const Channel& channel, const CommonOptions& common, const RunOptions& options) {
  const pid_t process = getpid();
  const int self = open_own_pidfd();
  const pid_t intermediate = fork();
  if (intermediate < 0) throw std::system_error(errno, std::generic_category(), "fork");
  if (intermediate == 0) {
    // Start a new session, because Ctrl-C and other terminal signals are meant only for the
    // command.
    setsid();
    if (fork() != 0) _exit(0);
    const int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    dup2(null, STDIN_FILENO);
    dup2(null, STDOUT_FILENO);
    close_all_but({self, channel.keeper});
    Child::change_process_name();
    const int result = report_errors([&] {
      return hold_lock_for(process, {catch_signals_for_command(), self}, channel.keeper, common,
                           options);
    });
    send_message(channel.keeper, fmt::format("{}{}", exit_prefix, result));
    // Unlike _exit(), exit() lets background threads finish removing entries from memcached.
    std::exit(0);
  }
  close(channel.keeper);
  while (waitpid(intermediate, nullptr, 0) < 0 && errno == EINTR) {
  }
}

}  // namespace

int run_in_place(const CommonOptions& common, const RunOptions& options) {
  int is_subreaper = 0;
  prctl(PR_GET_CHILD_SUBREAPER, &is_subreaper);
  if (getpid() == 1 || is_subreaper != 0) {
    throw UsageError(
        "--no-fork cannot be used in a process that adopts orphans (PID 1 of a container, or a "
        "subreaper), because the command would become the parent of the helper process that holds "
        "the lock; omit --no-fork");
  }
  const Channel channel;
  start_keeper(channel, common, options);
  const std::string message = receive_message(channel.command);
  if (message.starts_with(exit_prefix)) return std::stoi(message.substr(exit_prefix.size()));
  if (!message.starts_with(held_prefix)) {
    return report_failure(status::system,
                          "the helper process that holds the lock exited unexpectedly");
  }
  const auto space = message.find(' ', held_prefix.size());
  export_lock(message.substr(space + 1),
              message.substr(held_prefix.size(), space - held_prefix.size()), options.majority);
  std::vector<char*> arguments;
  std::vector<std::string> words = options.command;
  for (std::string& word : words) arguments.push_back(word.data());
  arguments.push_back(nullptr);
  execvp(arguments.front(), arguments.data());
  const int exec_error = errno;
  send_message(channel.command, "not begun");
  return report_exec_failure(options, exec_error);
}

}  // namespace memcachedlock::cli
