// Server: a simulated memcached on a host of its own.
#pragma once

#include <cstdint>
#include <functional>
#include <initializer_list>
#include <memory>
#include <set>
#include <string>
#include <string_view>

#include "simulator/process.hpp"

namespace memcachedlock::model {
class Session;
class Store;
}  // namespace memcachedlock::model

namespace sim {

class TcpSocket;

struct ServerOptions {
  std::string ip = "127.0.0.1";
  int port = 0;  ///< 0: a new one.
  Clock clock = {};
  bool is_in_container = false;  ///< Its process id is 1 at each start.
  /// Otherwise it has run for a minute at first, so new clients do not wait for the restart guard.
  bool is_new = false;
  /// Otherwise its first metadata is backdated, so that the restart pause is already over.
  bool is_unused = is_new;
  bool allows_evictions = false;  ///< It runs without -M.
  /// `stats settings` reports a server without -F. A scenario can flush the server in any case.
  bool reports_flush_enabled = allows_evictions;
};

/// Starts in the constructor. It speaks the text and the binary protocol.
class Server {
 public:
  explicit Server(ServerOptions options = {});
  ~Server() { stop(); }
  Server(const Server&) = delete;
  Server& operator=(const Server&) = delete;

  /// The address for MemcachedClient.
  [[nodiscard]] std::string address() const;
  [[nodiscard]] const std::string& ip() const { return options_.ip; }
  [[nodiscard]] int port() const { return options_.port; }
  [[nodiscard]] Host& host() const { return host_; }
  [[nodiscard]] bool is_running() const;

  void stop();       ///< As by SIGKILL: items are lost, and connections are closed.
  void power_off();  ///< The same, but no connection is closed or refused until the next start.
  void start();
  void restart();
  void pause(Time length = never);  ///< As by SIGSTOP, and by SIGCONT after `length`.
  void resume();

  /// Is called after each command, in the server's thread for that connection, with the name of the
  /// command and its first key. So a sleep() there delays the rest of this connection alone.
  std::function<void(std::string_view command, std::string_view key)> after_command;
  /// Is called in the same thread before each request and before each answer. If it returns false,
  /// the connection is closed instead.
  std::function<bool(const Host& client)> lets_pass = [](const Host&) { return true; };
  /// Is called in the same thread before each response, so a sleep() there makes the response late.
  std::function<void()> before_response = [] {};
  /// If set, receives the unprocessed input of a connection in place of memcached, as a proxy does.
  /// It removes the complete commands from the input, and returns their responses.
  std::function<std::string(std::string& input)> respond_instead;
  /// Turns new connections away, as memcached does at its limit (-c).
  bool is_full = false;
  /// Refuses `stats settings` until the next start, as some managed services do.
  void hide_settings();
  /// Stores nothing until the next start, as a full server with -M does.
  void fill_memory();
  /// Evicts an item, which by default belongs to another application.
  void evict(const std::string& item = {});
  /// Flushes all other items, because `flush_all` can miss an item that was just used.
  void flush_except(const std::string& item);
  /// Delays the connection that next sends this command, just after it.
  void delay_after(std::string command, Time length);
  /// Blocks until the server begins on a request, so that a fault can strike just then.
  void await_request(Time limit) const;

  // These take no time, and work while the server is paused.

  /// Carries out a command of the text protocol, and returns the answer.
  std::string ask(const std::string& command) const;
  /// Returns the value of an item, or "". No figure of `stats` counts this.
  [[nodiscard]] std::string get(const std::string& item) const;
  /// Returns the sum of these figures of `stats`.
  [[nodiscard]] long counted(std::initializer_list<std::string_view> figures) const;
  /// Returns the size of all requests and responses, including those before a restart.
  [[nodiscard]] std::int64_t transferred_bytes() const { return transferred_bytes_; }

 private:
  void run_main_thread(TcpSocket& listener);
  void serve(TcpSocket& connection);
  std::string execute(memcachedlock::model::Session& session, std::string& input);
  void backdate_first_metadata(const std::string& item);

  ServerOptions options_;
  Host& host_;
  ProcessState* process_ = nullptr;
  std::shared_ptr<memcachedlock::model::Store> store_;
  int starts_ = 0;
  std::int64_t transferred_bytes_ = 0;
  std::set<std::string> backdated_items_;
};

}  // namespace sim
