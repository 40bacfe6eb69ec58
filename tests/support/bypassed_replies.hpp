// Lets a Bypass read given bytes, for its unit tests and its fuzzer.
#pragma once

#include <libmemcached-1.0/memcached.h>
#include <sys/socket.h>

#include <array>
#include <atomic>
#include <chrono>
#include <string>
#include <string_view>
#include <vector>

#include "connection/bypass.hpp"
#include "net/descriptor.hpp"

/// What a request with deletions and `stats` has read.
struct BypassedReplies {
  std::vector<memcachedlock::detail::CasResult> deletions = {};
  memcachedlock::detail::Statistics stats = {};
  std::string left_in_socket = {};
  int error = MEMCACHED_SUCCESS;

  friend bool operator==(const BypassedReplies&, const BypassedReplies&) = default;
};

/// A pair of sockets, on which the test plays the server.
class BypassedSocket {
 public:
  void send(std::string_view bytes) const {
    (void)::send(server_.get(), bytes.data(), bytes.size(), MSG_NOSIGNAL);
  }
  void close() const { shutdown(server_.get(), SHUT_WR); }
  [[nodiscard]] bool is_drained() const {
    char byte = 0;
    return recv(client_.get(), &byte, 1, MSG_PEEK) < 0;
  }

  [[nodiscard]] BypassedReplies read(int deletions, std::chrono::milliseconds timeout) const try {
    memcachedlock::detail::Bypass bypass(client_.get(), timeout, is_aborted);
    BypassedReplies replies;
    for (; deletions > 0; --deletions)
      replies.deletions.push_back(bypass.read_deletion(may_be_owed_error));
    replies.stats = bypass.read_stats();
    bypass.finish_reading();
    for (char byte = 0; recv(client_.get(), &byte, 1, 0) == 1;) replies.left_in_socket += byte;
    return replies;
  } catch (const memcachedlock::detail::Bypass::Error& error) {
    return {.error = error.code};
  }

  std::atomic<bool> is_aborted = false;
  bool may_be_owed_error = false;

 private:
  static std::array<int, 2> make_pair() {
    std::array ends{-1, -1};
    socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends.data());
    return ends;
  }

  const std::array<int, 2> ends_ = make_pair();
  const memcachedlock::detail::Descriptor client_{ends_[0]};
  const memcachedlock::detail::Descriptor server_{ends_[1]};
};
