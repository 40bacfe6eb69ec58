// LocalServer: a real memcached of a test's own, on a free port or a Unix socket.
#pragma once

#include <sys/types.h>

#include <chrono>
#include <functional>
#include <initializer_list>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "support/temporary_directory.hpp"

/// Starts memcached in the constructor and ends it, by its own pid, in the destructor.
class LocalServer {
 public:
  enum class Listen { tcp, unix_socket };

  explicit LocalServer(std::vector<std::string> arguments = {}, Listen listen = Listen::tcp);
  /// Runs with -M -F, and listens at `host`: an address of this machine, or several separated by
  /// commas.
  LocalServer(std::string host, int port);
  ~LocalServer();
  LocalServer(const LocalServer&) = delete;
  LocalServer& operator=(const LocalServer&) = delete;

  /// The address for MemcachedClient.
  [[nodiscard]] std::string address() const;
  [[nodiscard]] int port() const { return port_; }

  void stop();                      ///< SIGKILL: all items and connections are lost
  void start() { start_above(0); }  ///< at the same address
  /// start() for tests in which fencing tokens must rise. Within one second they rise by the
  /// process id. So if the ids have wrapped around since the last start, this waits for a second.
  void start_with_rising_tokens() { start_above(last_pid_); }
  /// Restarts a server that runs with `-e`, so that it keeps its items. False if it did not start
  /// again.
  bool restart_with_memory();
  void pause();   ///< SIGSTOP: connections stay, nothing is answered
  void resume();  ///< SIGCONT

  /// Sends one command in the text protocol on a connection of its own. Returns the answer up to
  /// `end`.
  std::string ask(const std::string& command, const std::string& end = "\r\n") const;
  /// Deletes the library's own items and the records of `keys` under the default prefix, and then
  /// flushes the server. In memcached 1.6.25 and later, `flush_all` alone can miss an item that was
  /// just used. Concurrent clients can see the intermediate states.
  void flush(std::initializer_list<std::string_view> keys = {}) const;
  /// The sum of these figures of `stats`.
  [[nodiscard]] long counted(std::initializer_list<std::string_view> figures) const;
  /// The value that `get` finds, or "".
  [[nodiscard]] std::string get(const std::string& item) const;
  /// Waits until the item is gone. False if it stays. A release deletes its item soon, but unlock()
  /// does not wait for that.
  [[nodiscard]] bool has_lost(const std::string& item) const;

 private:
  void start_above(pid_t earlier);
  [[nodiscard]] int connect_once() const;

  std::vector<std::string> arguments_;
  Listen listen_;
  std::string host_ = "127.0.0.1";
  int port_ = 0;
  std::optional<TemporaryDirectory> directory_;
  pid_t pid_ = -1;
  pid_t last_pid_ = 0;
};

/// Waits until `condition` is true. False if it was not true within a minute.
bool eventually(const std::function<bool()>& condition);
