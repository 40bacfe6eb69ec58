// A Redlock client, which sends each command to three Redis servers at once and continues after two
// responses. It has no queue, renewal or fencing, and does not reconnect.
#pragma once

#include <arpa/inet.h>
#include <fmt/format.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <random>
#include <string>
#include <thread>

#include "cluster.hpp"

/// Connects to hosts 0 to 2. Used by one thread.
class Redlock {
 public:
  Redlock() {
    for (std::size_t host = 0; host < sockets_.size(); ++host) {
      const int descriptor = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
      const int on = 1;
      setsockopt(descriptor, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
      sockaddr_in address{AF_INET, htons(redis_port), {}, {}};
      inet_pton(AF_INET, DelayedNetwork::address_of(host).c_str(), &address.sin_addr);
      pollfd connecting{descriptor, POLLOUT, 0};
      if (connect(descriptor, reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0)
        poll(&connecting, 1, response_timeout_ms);
      sockets_.at(host) = {descriptor, POLLIN, 0};
    }
  }
  ~Redlock() {
    for (const pollfd& socket : sockets_) close(socket.fd);
  }
  Redlock(const Redlock&) = delete;
  Redlock& operator=(const Redlock&) = delete;

  [[nodiscard]] bool try_lock_for(const std::string& key, Clock::duration max_wait) {
    for (const auto deadline = Clock::now() + max_wait; Clock::now() < deadline;) {
      broadcast(fmt::format("SET {} {} NX PX 10000\r\n", key, gettid()));
      if (count_grants() >= quorum) return true;
      unlock(key);
      std::this_thread::sleep_for(std::chrono::microseconds(2500 + random_() % 2500));
    }
    return false;
  }

  void unlock(const std::string& key) {
    constexpr const char* script =
        "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end return 0";
    broadcast(fmt::format("EVAL \"{}\" 1 {} {}\r\n", script, key, gettid()));
  }

 private:
  static constexpr int quorum = 2;
  static constexpr int response_timeout_ms = 50;

  void broadcast(const std::string& command) {
    for (std::size_t host = 0; host < sockets_.size(); ++host) {
      if (send(sockets_.at(host).fd, command.data(), command.size(), MSG_NOSIGNAL) > 0)
        ++unread_responses_.at(host);
    }
  }

  /// Each response is one line, and only a server's last one belongs to the current command.
  int count_grants() {
    int responses = 0;
    int grants = 0;
    while (responses < quorum && poll(sockets_.data(), sockets_.size(), response_timeout_ms) > 0) {
      for (std::size_t host = 0; host < sockets_.size(); ++host) {
        const std::string lines = receive(sockets_.at(host));
        unread_responses_.at(host) -= std::ranges::count(lines, '\n');
        if (lines.empty() || unread_responses_.at(host) > 0) continue;
        ++responses;
        if (lines.ends_with("+OK\r\n")) ++grants;
      }
    }
    return grants;
  }

  static std::string receive(pollfd& socket) {
    if (socket.revents == 0) return {};
    std::array<char, 4096> buffer{};
    const ssize_t size = read(socket.fd, buffer.data(), buffer.size());
    if (size > 0) return {buffer.data(), static_cast<std::size_t>(size)};
    close(std::exchange(socket.fd, -1));
    return {};
  }

  std::array<pollfd, 3> sockets_{};
  std::array<std::ptrdiff_t, 3> unread_responses_{};
  std::minstd_rand random_{std::random_device{}()};
};
