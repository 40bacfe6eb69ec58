// Sends the two commands whose replies libmemcached cannot pipeline, directly over its socket.
//
// libmemcached waits for the reply to `stats` or to a `cas` before it sends anything else. It does
// not buffer commands, however, so these two can be slipped in among them. They must precede the
// `gets`, because libmemcached reads ahead. Bypass in turn peeks before it reads, and so leaves the
// response to the `gets` in the socket.
//
// libmemcached also reads while it waits for room in the socket, so Bypass is used only if the
// request's writes fit into the send buffer. If a reply is taken nevertheless, Bypass reads an
// unexpected line and fails.
#pragma once

#include <array>
#include <atomic>
#include <chrono>
#include <cstddef>
#include <string_view>

#include "../wire/snapshot.hpp"
#include "statistics.hpp"

namespace memcachedlock::detail {

/// The bypassing commands of one request in the text protocol. Only read_stats() allocates memory.
class Bypass {
 public:
  /// Every function throws this instead of a Failure, so that Connection can explain the error as
  /// it would one of libmemcached. The connection must be closed afterward.
  struct Error {
    int code;  ///< a memcached_return_t
  };

  /// `descriptor` must be nonblocking. Each wait fails after `timeout`, or at once if `is_aborted`.
  // NOLINTNEXTLINE(*-member-init): only the received part of `buffer_` is read
  Bypass(int descriptor, std::chrono::milliseconds timeout, const std::atomic<bool>& is_aborted)
      : descriptor_(descriptor), timeout_(timeout), is_aborted_(is_aborted) {}

  /// Sends the same command as Connection::compare_and_delete().
  void send_deletion(std::string_view key, const Cas& cas) const;
  void send_stats() const { send("stats\r\n"); }

  /// A full server rejects a deletion, which then counts as `changed`, so that the other commands
  /// of the request succeed. That is an error if the rejection may belong to an earlier command.
  [[nodiscard]] CasResult read_deletion(bool may_be_owed_error);
  /// Returns only the statistics for which is_part_of_reading() is true.
  [[nodiscard]] Statistics read_stats();
  /// Removes the lines that were read from the socket. Call it before libmemcached reads.
  void finish_reading() { consume_up_to(line_start_); }

 private:
  void send(std::string_view bytes) const;
  [[nodiscard]] std::string_view read_line();
  void peek_more();
  void consume_up_to(std::size_t end);
  void await(short events) const;

  const int descriptor_;
  const std::chrono::milliseconds timeout_;
  const std::atomic<bool>& is_aborted_;
  std::array<char, 4'096> buffer_;
  std::size_t line_start_ = 0;
  std::size_t consumed_ = 0;  // The bytes from here to `size_` are still in the socket.
  std::size_t size_ = 0;
};

}  // namespace memcachedlock::detail
