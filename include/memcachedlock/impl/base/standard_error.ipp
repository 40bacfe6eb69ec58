#include "standard_error.hpp"

#include <fcntl.h>
#include <fmt/format.h>
#include <poll.h>
#include <sys/stat.h>
#include <unistd.h>

#include <array>
#include <atomic>
#include <chrono>
#include <climits>
#include <string_view>

#include "../platform/process.hpp"

namespace memcachedlock::detail {

namespace {

/// The number of dropped lines that have not been reported yet.
constinit PerProcessForever<std::atomic<unsigned>> dropped_line_count;

/// Returns whether descriptor 2 appears to be one of this library's sockets, which can happen if
/// the application has closed standard error. The library's sockets have the close-on-exec flag,
/// whereas an inherited standard error does not.
bool is_stderr_our_socket() noexcept {
  struct stat file_status{};
  return fstat(STDERR_FILENO, &file_status) == 0 && S_ISSOCK(file_status.st_mode) &&
         (fcntl(STDERR_FILENO, F_GETFD) & FD_CLOEXEC) != 0;
}

/// Writes a line to standard error, or returns false if that would block for longer than `timeout`.
/// This bypasses stdio because a blocked thread may be holding the stream's lock. Once poll()
/// reports a pipe as writable, the pipe accepts up to PIPE_BUF bytes atomically.
bool write_line(std::string_view line, std::chrono::milliseconds timeout) noexcept {
  if (is_stderr_our_socket()) return false;
  pollfd stderr_poll{STDERR_FILENO, POLLOUT, 0};
  return poll(&stderr_poll, 1, static_cast<int>(timeout.count())) == 1 &&
         stderr_poll.revents == POLLOUT && write(STDERR_FILENO, line.data(), line.size()) >= 0;
}

}  // namespace

bool report_dropped_lines() noexcept {
  std::atomic<unsigned>* const dropped_counter = dropped_line_count.find();
  const unsigned count = dropped_counter != nullptr ? dropped_counter->exchange(0) : 0;
  if (count == 0) return true;
  std::array<char, 64> text{};
  const auto format_result =
      fmt::format_to_n(text.data(), text.size(), "memcachedlock unwritten lines={}\n", count);
  const bool was_written =
      write_line({text.data(), format_result.size}, std::chrono::milliseconds(0));
  if (!was_written) *dropped_counter += count;
  return was_written;
}

void log_to_standard_error(std::string line, std::chrono::milliseconds timeout) {
  constexpr std::string_view ellipsis = "...\n";
  if (line.size() > PIPE_BUF) line.replace(PIPE_BUF - ellipsis.size(), std::string::npos, ellipsis);
  if (!report_dropped_lines() || !write_line(line, timeout)) ++dropped_line_count.get();
}

}  // namespace memcachedlock::detail
