#include "bypass.hpp"

#include <fmt/compile.h>
#include <fmt/format.h>
#include <libmemcached-1.0/memcached.h>
#include <poll.h>
#include <sys/socket.h>

#include <cerrno>
#include <cstring>
#include <utility>

#include "../wire/words.hpp"

namespace memcachedlock::detail {

namespace {

bool is_rejection(std::string_view line) {
  return line.starts_with("SERVER_ERROR") || line == "NOT_STORED";
}

Bypass::Error unexpected_line(std::string_view line) {
  return {is_rejection(line) ? MEMCACHED_SERVER_ERROR : MEMCACHED_UNKNOWN_READ_FAILURE};
}

}  // namespace

void Bypass::send_deletion(std::string_view key, const Cas& cas) const {
  fmt::memory_buffer command;  // Its inline storage has room for the longest key.
  fmt::format_to(fmt::appender(command), FMT_COMPILE("cas {} 0 {} 0 {}\r\n\r\n"), key,
                 expiry_in_the_past, cas.id);
  send({command.data(), command.size()});
}

CasResult Bypass::read_deletion(bool may_be_owed_error) {
  const std::string_view line = read_line();
  if (line == "STORED") return CasResult::done;
  if (line == "NOT_FOUND") return CasResult::absent;
  if (line == "EXISTS" || (is_rejection(line) && !may_be_owed_error)) return CasResult::changed;
  throw unexpected_line(line);
}

Statistics Bypass::read_stats() {
  constexpr std::string_view line_prefix = "STAT ";
  Statistics stats;
  for (std::size_t line_count = 0; line_count < max_statistics; ++line_count) {
    std::string_view line = read_line();
    if (line == "END") return stats;
    if (!line.starts_with(line_prefix)) throw unexpected_line(line);
    line.remove_prefix(line_prefix.size());
    if (const std::string_view name = next_word(line); is_part_of_reading(name))
      stats.emplace(name, line);
  }
  throw Error{MEMCACHED_UNKNOWN_READ_FAILURE};
}

void Bypass::send(std::string_view bytes) const {
  while (!bytes.empty()) {
    const ssize_t count = ::send(descriptor_, bytes.data(), bytes.size(), MSG_NOSIGNAL);
    if (count >= 0) {
      bytes.remove_prefix(static_cast<std::size_t>(count));
    } else {
      await(POLLOUT);
    }
  }
}

std::string_view Bypass::read_line() {
  for (;; peek_more()) {
    const std::string_view rest(buffer_.data() + line_start_, size_ - line_start_);
    const std::size_t length = rest.find("\r\n");
    if (length == std::string_view::npos) continue;
    line_start_ += length + 2;
    return rest.substr(0, length);
  }
}

/// The current line is incomplete, so all bytes that were seen belong to our replies. They must
/// leave the socket, or poll() would not wait for more.
void Bypass::peek_more() {
  consume_up_to(size_);
  consumed_ = size_ -= line_start_;
  std::memmove(buffer_.data(), buffer_.data() + std::exchange(line_start_, 0), size_);
  if (size_ == buffer_.size()) throw Error{MEMCACHED_UNKNOWN_READ_FAILURE};

  ssize_t count = 0;
  while ((count = recv(descriptor_, &buffer_[size_], buffer_.size() - size_, MSG_PEEK)) < 0)
    await(POLLIN);
  if (count == 0) throw Error{MEMCACHED_CONNECTION_FAILURE};
  size_ += static_cast<std::size_t>(count);
}

void Bypass::consume_up_to(std::size_t end) {
  const std::size_t count = end - consumed_;
  if (count > 0 && std::cmp_not_equal(recv(descriptor_, &buffer_[consumed_], count, 0), count))
    throw Error{MEMCACHED_CONNECTION_FAILURE};
  consumed_ = end;
}

/// Follows a system call that has failed. RequestDeadline blocks the signals that could interrupt
/// it.
void Bypass::await(short events) const {
  if (errno != EAGAIN) throw Error{MEMCACHED_CONNECTION_FAILURE};
  pollfd socket{descriptor_, events, 0};
  if (is_aborted_.load() || poll(&socket, 1, static_cast<int>(timeout_.count())) == 0)
    throw Error{MEMCACHED_TIMEOUT};
}

}  // namespace memcachedlock::detail
