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

/// The number of lines that could not be written, and that no line has reported yet.
constinit PerProcessForever<std::atomic<unsigned>> unwritten;

/// If the program has closed standard error, a connection to memcached may have its number. Unlike
/// ours, an inherited socket is not closed on exec.
bool has_become_a_connection() noexcept {
  struct stat found {};
  return fstat(STDERR_FILENO, &found) == 0 && S_ISSOCK(found.st_mode) &&
         (fcntl(STDERR_FILENO, F_GETFD) & FD_CLOEXEC) != 0;
}

/// Writes a line to standard error. False if that would block for longer than `timeout`. Does not
/// use stdio, because a thread that is blocked there may hold its lock. A pipe that poll() calls
/// writable takes PIPE_BUF bytes at once, and does not mix them with others.
bool write_line(std::string_view line, std::chrono::milliseconds timeout) noexcept {
  if (has_become_a_connection()) return false;
  pollfd error{STDERR_FILENO, POLLOUT, 0};
  return poll(&error, 1, static_cast<int>(timeout.count())) == 1 && error.revents == POLLOUT &&
         write(STDERR_FILENO, line.data(), line.size()) >= 0;
}

}  // namespace

bool report_dropped_lines() noexcept {
  std::atomic<unsigned>* const lines = unwritten.find();
  const unsigned count = lines != nullptr ? lines->exchange(0) : 0;
  if (count == 0) return true;
  std::array<char, 64> text{};
  const auto formatted =
      fmt::format_to_n(text.data(), text.size(), "memcachedlock unwritten lines={}\n", count);
  const bool written = write_line({text.data(), formatted.size}, std::chrono::milliseconds(0));
  if (!written) *lines += count;
  return written;
}

void log_to_standard_error(std::string line, std::chrono::milliseconds timeout) {
  constexpr std::string_view cut = "...\n";
  if (line.size() > PIPE_BUF) line.replace(PIPE_BUF - cut.size(), std::string::npos, cut);
  if (!report_dropped_lines() || !write_line(line, timeout)) ++unwritten.get();
}

}  // namespace memcachedlock::detail
