// SocketServer: serves the in-memory model of memcached on a Unix socket. A restart is simulated by
// replacing this object.
#pragma once

#include <chrono>
#include <functional>
#include <list>
#include <stop_token>
#include <string>
#include <thread>

#include "../net/descriptor.hpp"
#include "session.hpp"

namespace memcachedlock::model {

/// Not thread-safe. Throws std::system_error if a socket or thread cannot be created.
class SocketServer {
 public:
  /// Called in the server's thread after each command, before the response is sent.
  using CommandHook = std::function<void(Store&, const ExecutedCommand&)>;

  /// Listens on `path`. The server starts paused, and serves no requests until resume() is called.
  SocketServer(std::string path, StartupConfig startup, CommandHook after_command_hook);
  ~SocketServer();
  SocketServer(const SocketServer&) = delete;
  SocketServer& operator=(const SocketServer&) = delete;

  void pause() { thread_ = {}; }
  void resume();
  [[nodiscard]] bool is_paused() const { return !thread_.joinable(); }
  /// Updates the store's clock and returns the store. Threads other than the server's may call this
  /// only while the server is paused.
  [[nodiscard]] Store& store();

 private:
  struct Connection {
    Connection(int descriptor, Store& store) : socket(descriptor), session(store) {}
    ~Connection();
    Connection(const Connection&) = delete;
    Connection& operator=(const Connection&) = delete;

    detail::Descriptor socket;
    Session session;
    std::string unsent_output;
  };

  void serve(const std::stop_token& stop);
  /// Executes the commands that have arrived and sends their responses. Returns false if the
  /// connection should be closed.
  bool serve(Connection& connection);

  const std::string path_;
  const CommandHook after_command_hook_;
  const std::chrono::steady_clock::time_point started_at_ = std::chrono::steady_clock::now();
  Store store_;
  const detail::Descriptor stop_event_fd_;
  const detail::Descriptor listener_;
  std::list<Connection> connections_;
  std::jthread thread_;
};

}  // namespace memcachedlock::model
