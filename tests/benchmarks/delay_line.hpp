// DelayLine stands for a network between clients and a server on this host.
#pragma once

#include <netinet/tcp.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include <array>
#include <atomic>
#include <chrono>
#include <csignal>
#include <deque>
#include <map>
#include <stdexcept>
#include <string>

#include "support/between_processes.hpp"
#include "support/loopback.hpp"
#include "support/reserved_port.hpp"

/// A process with one thread that passes requests on at once, and answers after a delay. FaultProxy
/// has two threads for each connection, which would take most of the processor time.
class DelayLine {
 public:
  DelayLine(int server_port, std::chrono::microseconds delay) : server_port_(server_port) {
    set_delay(delay);
    const sockaddr_in own = loopback(port_);
    const int on = 1;
    setsockopt(listener_, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (bind(listener_, reinterpret_cast<const sockaddr*>(&own), sizeof own) != 0 ||
        listen(listener_, SOMAXCONN) != 0)
      throw std::runtime_error("the delay line can't listen");
    if ((pid_ = fork()) == 0) run();
    close(listener_);
  }
  ~DelayLine() {
    kill(pid_, SIGKILL);
    waitpid(pid_, nullptr, 0);
  }
  DelayLine(const DelayLine&) = delete;
  DelayLine& operator=(const DelayLine&) = delete;

  [[nodiscard]] int port() const { return port_; }
  void set_delay(std::chrono::microseconds delay) { *delay_ = delay; }

 private:
  using Clock = std::chrono::steady_clock;
  struct End {
    int other;
    bool is_server;
  };
  struct Answer {
    Clock::time_point due;
    int client;
    std::string bytes;
  };

  [[noreturn]] void run() {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    prctl(PR_SET_TIMERSLACK, 1'000);
    epoll_ = epoll_create1(0);
    const int timer = timerfd_create(CLOCK_MONOTONIC, 0);
    watch(timer);
    watch(listener_);
    for (Clock::time_point armed{};;) {
      for (; !answers_.empty() && answers_.front().due <= Clock::now(); answers_.pop_front())
        send(answers_.front().client, answers_.front().bytes.data(), answers_.front().bytes.size(),
             MSG_NOSIGNAL);
      if (const auto due = answers_.empty() ? Clock::time_point{} : answers_.front().due;
          due != armed) {
        const auto time = (armed = due).time_since_epoch().count();
        const itimerspec when{
            {},
            {static_cast<time_t>(time / 1'000'000'000), static_cast<long>(time % 1'000'000'000)}};
        timerfd_settime(timer, TFD_TIMER_ABSTIME, &when, nullptr);
      }
      std::array<epoll_event, 16> events{};
      for (int at = epoll_wait(epoll_, events.data(), events.size(), -1); at-- > 0;) {
        const int ready = events.at(static_cast<std::size_t>(at)).data.fd;
        if (ready == listener_) link();
        if (ends_.contains(ready)) pass_on(ready);
      }
    }
  }

  void watch(int descriptor) const {
    const int on = 1;
    setsockopt(descriptor, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    epoll_event event{EPOLLIN, {.fd = descriptor}};
    epoll_ctl(epoll_, EPOLL_CTL_ADD, descriptor, &event);
  }

  void link() {
    const int client = accept(listener_, nullptr, nullptr);
    const int server = socket(AF_INET, SOCK_STREAM, 0);
    const sockaddr_in address = loopback(server_port_);
    if (connect(server, reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0) _exit(1);
    ends_[client] = {server, false};
    ends_[server] = {client, true};
    watch(client);
    watch(server);
  }

  void pass_on(int from) {
    const End end = ends_.at(from);
    const ssize_t count = recv(from, bytes_.data(), bytes_.size(), MSG_DONTWAIT);
    const auto size = static_cast<std::size_t>(count);
    if (count > 0 && end.is_server)
      answers_.push_back({Clock::now() + delay_->load(), end.other, {bytes_.data(), size}});
    if (count > 0 && !end.is_server) send(end.other, bytes_.data(), size, MSG_NOSIGNAL);
    if (count > 0 || (count < 0 && errno == EAGAIN)) return;
    for (const int one : {from, end.other}) {
      std::erase_if(answers_, [&](const Answer& answer) { return answer.client == one; });
      ends_.erase(one);
      close(one);
    }
  }

  const int server_port_;
  Shared<std::atomic<std::chrono::microseconds>> delay_;
  const int port_ = reserve_port();
  const int listener_ = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  pid_t pid_ = -1;
  int epoll_ = -1;
  std::map<int, End> ends_;
  std::deque<Answer> answers_;
  std::array<char, 65'536> bytes_{};
};
