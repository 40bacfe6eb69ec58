// TlsFront terminates TLS for a plaintext memcached, and can stall at any byte of the plaintext.
#pragma once

#include <linux/filter.h>
#include <netinet/tcp.h>
#include <openssl/ssl.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <array>
#include <atomic>
#include <condition_variable>
#include <csignal>
#include <memory>
#include <mutex>
#include <set>
#include <stdexcept>
#include <string>
#include <thread>
#include <vector>

#include "support/certificates.hpp"
#include "support/loopback.hpp"
#include "support/reserved_port.hpp"

class TlsFront {
 public:
  enum class Stall { nothing, handshakes, request, response };

  TlsFront(const Certificates& certificates, int memcached_port) : memcached_port_(memcached_port) {
    SSL_CTX_use_certificate_chain_file(context_.get(), certificates.file("server.pem").c_str());
    SSL_CTX_use_PrivateKey_file(context_.get(), certificates.file("server.key").c_str(),
                                SSL_FILETYPE_PEM);
    const sockaddr_in address = loopback(port);
    turn_on(listener_, SOL_SOCKET, SO_REUSEADDR);
    turn_on(listener_, IPPROTO_TCP, TCP_NODELAY);
    if (bind(listener_, reinterpret_cast<const sockaddr*>(&address), sizeof address) != 0 ||
        listen(listener_, 64) != 0)
      throw std::runtime_error("the TLS front cannot listen");
    acceptor_ = std::thread([this] { accept_all(); });
  }
  ~TlsFront() {
    shutdown(listener_, SHUT_RDWR);
    acceptor_.join();
    close_connections();
    resume();
    threads_.clear();
    close(listener_);
  }
  TlsFront(const TlsFront&) = delete;
  TlsFront& operator=(const TlsFront&) = delete;

  /// Stalls all handshakes, or the first connection that passes more than `bytes` in one direction.
  void stall(Stall what, std::size_t bytes = 0) {
    const std::lock_guard lock(mutex_);
    stall_ = what;
    bytes_left_ = bytes;
    if (what != Stall::nothing) has_stalled = false;
    changed_.notify_all();
  }
  /// Stalls all handshakes, without releasing a connection that has stalled.
  void stall_handshakes_too() {
    const std::lock_guard lock(mutex_);
    stall_ = Stall::handshakes;
  }
  void resume() { stall(Stall::nothing); }
  void close_connections() {
    const std::lock_guard lock(mutex_);
    for (const int client : clients_) shutdown(client, SHUT_RDWR);
  }
  /// Makes the open connections drop all packets, as a firewall that has forgotten them does.
  void forget_connections() {
    sock_filter drop{BPF_RET | BPF_K, 0, 0, 0};
    const sock_fprog filter{1, &drop};
    const std::lock_guard lock(mutex_);
    for (const int client : clients_)
      setsockopt(client, SOL_SOCKET, SO_ATTACH_FILTER, &filter, sizeof filter);
  }
  /// Returns the number of connections that their client has not closed.
  [[nodiscard]] int open_connections() {
    const std::lock_guard lock(mutex_);
    int count = 0;
    for (const int client : clients_) {
      pollfd entry{client, POLLRDHUP, 0};
      count += poll(&entry, 1, 0) == 0 ? 1 : 0;
    }
    return count;
  }

  const int port = reserve_port();
  std::atomic<int> accepted = 0;
  std::atomic<bool> has_stalled = false;
  std::atomic<bool> has_meta_commands = true;
  std::atomic<bool> sends_single_bytes = false;  ///< Whether responses arrive 1 byte per ms.

 private:
  static void turn_on(int socket, int level, int option) {
    const int on = 1;
    setsockopt(socket, level, option, &on, sizeof on);
  }

  void accept_all() {
    sigset_t signals;
    sigfillset(&signals);
    pthread_sigmask(SIG_BLOCK, &signals, nullptr);  // SSL_write() would raise SIGPIPE.
    for (int client = 0; (client = accept4(listener_, nullptr, nullptr, SOCK_CLOEXEC)) >= 0;) {
      const std::lock_guard lock(mutex_);
      clients_.insert(client);
      ++accepted;
      threads_.emplace_back([this, client] { serve(client); });
    }
  }

  void serve(int client) {
    std::unique_lock lock(mutex_);
    changed_.wait(lock, [&] { return stall_ != Stall::handshakes; });
    lock.unlock();

    const int server = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    turn_on(server, IPPROTO_TCP, TCP_NODELAY);
    const sockaddr_in address = loopback(memcached_port_);
    const std::unique_ptr<SSL, decltype(&SSL_free)> ssl(SSL_new(context_.get()), &SSL_free);
    SSL_set_fd(ssl.get(), client);
    if (connect(server, reinterpret_cast<const sockaddr*>(&address), sizeof address) == 0 &&
        SSL_accept(ssl.get()) == 1)
      relay(ssl.get(), server);

    lock.lock();
    clients_.erase(client);
    close(client);
    close(server);
  }

  void relay(SSL* client, int server) {
    for (std::array<char, 16'384> buffer{};;) {
      std::array entries{pollfd{SSL_get_fd(client), POLLIN, 0}, pollfd{server, POLLIN, 0}};
      if (poll(entries.data(), entries.size(), -1) <= 0) continue;
      const bool is_request = entries[0].revents != 0;
      const ssize_t size =
          is_request ? SSL_read(client, buffer.data(), buffer.size())
                     : recv(server, buffer.data(), sends_single_bytes ? 1 : buffer.size(), 0);
      if (size <= 0) return;
      if (sends_single_bytes) std::this_thread::sleep_for(std::chrono::milliseconds(1));
      const std::string_view bytes(buffer.data(), static_cast<std::size_t>(size));
      if (!has_meta_commands && bytes.starts_with("md ")) buffer[0] = '?';

      pass(is_request ? Stall::request : Stall::response, bytes, [&](std::string_view part) {
        if (is_request) send(server, part.data(), part.size(), 0);
        if (!is_request && !part.empty())
          SSL_write(client, part.data(), static_cast<int>(part.size()));
      });
    }
  }

  template <class Write>
  void pass(Stall direction, std::string_view bytes, const Write& write) {
    std::unique_lock lock(mutex_);
    if (stall_ != direction || has_stalled) return write(bytes);
    const std::size_t passed = std::min(bytes_left_, bytes.size());
    bytes_left_ -= passed;
    write(bytes.substr(0, passed));
    if (passed == bytes.size()) return;

    has_stalled = true;
    changed_.wait(lock, [&] { return stall_ == Stall::nothing || !has_stalled; });
    write(bytes.substr(passed));
  }

  const std::unique_ptr<SSL_CTX, decltype(&SSL_CTX_free)> context_{SSL_CTX_new(TLS_server_method()),
                                                                   &SSL_CTX_free};
  const int memcached_port_;
  const int listener_ = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  std::mutex mutex_;
  std::condition_variable changed_;
  Stall stall_ = Stall::nothing;
  std::size_t bytes_left_ = 0;
  std::set<int> clients_;
  std::vector<std::jthread> threads_;
  std::thread acceptor_;
};
