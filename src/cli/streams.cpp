#include "cli/streams.hpp"

#include <fcntl.h>
#include <fmt/format.h>
#include <poll.h>
#include <unistd.h>

#include <algorithm>
#include <cctype>
#include <cerrno>
#include <climits>
#include <cstdio>
#include <iostream>
#include <string>
#include <system_error>

namespace memcachedlock::cli {

void open_standard_streams() noexcept {
  for (const int stream_fd : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO}) {
    if (fcntl(stream_fd, F_GETFD) >= 0 || errno != EBADF) continue;
    // open() returns the lowest free descriptor, which is `stream_fd`.
    (void)!open("/dev/null", (stream_fd == STDIN_FILENO ? O_WRONLY : O_RDONLY) | O_CLOEXEC);
  }
}

void close_standard_output() noexcept {
  // Replace the descriptor instead of closing it, so that no socket can take its number.
  const int null_fd = open("/dev/null", O_RDONLY | O_CLOEXEC);
  dup2(null_fd, STDOUT_FILENO);
  close(null_fd);
}

namespace {

[[noreturn]] void throw_output_error() {
  throw OutputError(
      fmt::format("cannot write to standard output: {}", std::generic_category().message(errno)));
}

}  // namespace

void print(std::string_view text) {
  if (std::fwrite(text.data(), 1, text.size(), stdout) != text.size()) throw_output_error();
}

void print_and_flush(std::string_view text) {
  print(text);
  if (std::fflush(stdout) != 0) throw_output_error();
}

void prompt(std::string_view text) noexcept {
  (void)!write(STDERR_FILENO, text.data(), text.size());
}

bool read_confirmation() {
  std::string answer;
  std::getline(std::cin, answer);
  std::ranges::transform(answer, answer.begin(),
                         [](unsigned char c) { return static_cast<char>(std::tolower(c)); });
  return answer == "y" || answer == "yes";
}

void warn(std::string_view line) noexcept {
  try {
    const std::string text = fmt::format("memcachedlock: {}\n", line);
    // Drop the message if stderr stays full, because a stalled reader must not delay the
    // termination of the command.
    constexpr int timeout_ms = 100;
    for (std::string_view remaining_text = text; !remaining_text.empty();) {
      pollfd poll_fd{STDERR_FILENO, POLLOUT, 0};
      if (poll(&poll_fd, 1, timeout_ms) <= 0) return;
      // A pipe that polls as writable accepts PIPE_BUF bytes without blocking.
      const ssize_t written = write(STDERR_FILENO, remaining_text.data(),
                                    std::min<std::size_t>(remaining_text.size(), PIPE_BUF));
      if (written <= 0) return;
      remaining_text.remove_prefix(static_cast<std::size_t>(written));
    }
  } catch (...) {
    // Formatting ran out of memory, so the message is dropped.
  }
}

}  // namespace memcachedlock::cli
