// testing::Server: an in-process fake memcached for unit tests of code that uses locks.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <memory>
#include <string>
#include <string_view>

#include "memcachedlock/client_options.hpp"

/// Utilities for unit testing code that uses locks.
namespace memcachedlock::testing {

/// A fake memcached server that runs in a thread of the test process, on a private Unix socket.
/// @code
/// memcachedlock::testing::Server server;
/// const memcachedlock::MemcachedClient client(server.address());
/// @endcode
/// It supports all lock types, runs in real time, and accepts connections from child processes. For
/// a MajorityLock, join the addresses of three servers with commas. It implements only the commands
/// that locks, inspect() and break_lock() need, so list_locks() and diagnose() do not work with it.
/// Neither does TLS. See "Unit testing" in `examples/guide/recipes.md`.
///
/// - To test a hang, give the client a short ClientOptions::operation_timeout.
/// - To test a restart, acquire a lock first, because a new client waits only for the restart
///   pause. Set `restart_window` and `timeout` to 2 s to shorten the guard.
/// - To test a majority lock, acquire it once before you stop a server.
/// - LockOptions::at_least keeps its client alive, so such tests should share a server and a
///   client.
/// - Avoid `using namespace memcachedlock`, because GoogleTest also has a namespace `testing`.
///
/// Thread-safe. In a forked child, functions that modify the server throw std::system_error.
class MEMCACHEDLOCK_EXPORT Server {
 public:
  /// Starts the server, which grants locks immediately, without a restart pause or restart guard.
  ///
  /// Its fencing tokens are higher than those issued by previously used servers, so tests that
  /// share a fenced database must run sequentially.
  /// @throws std::system_error if the directory, socket or thread cannot be created.
  Server();
  /// Stops the server and removes its socket. In a forked child, it leaves the server running.
  ~Server();
  Server(const Server&) = delete;
  Server& operator=(const Server&) = delete;

  /// Returns the address to pass to MemcachedClient. It does not change across restarts.
  [[nodiscard]] const std::string& address() const noexcept;

  /// Simulates a crash: the server loses all locks and refuses connections.
  void stop();
  /// Simulates a restart: stops the server if it is running, and starts it empty.
  ///
  /// Clients react as to a real restart, so holders restore their locks and other acquisitions
  /// wait.
  /// @throws std::system_error if the socket or thread cannot be created.
  void restart();
  /// Simulates a hang: the server stops responding. It keeps its locks, whose leases still expire.
  void pause();
  /// Resumes after pause(). The server then responds to the commands that arrived in the meantime.
  ///
  /// The server also executes an acquisition that timed out during the pause, and the library
  /// releases that lock shortly afterward. Continue the test with lock(), because try_lock() could
  /// find the key held.
  /// @throws std::system_error if the thread cannot be started.
  void resume();

  /// Simulates lock loss by removing a lock's holders, as break_lock() does.
  ///
  /// A holder detects the loss on its next renewal, extend() or release(). If the code under
  /// test constructs its own RLock, extend a second one with the same client, key and thread. If it
  /// constructs a Lock, wait for the client's observer to get EventKind::lost, which takes up to a
  /// third of the lease.
  ///
  /// For a MajorityLock, call this function on all three servers. One of them may have no holder,
  /// because two are a quorum.
  /// @param key The key of the lock.
  /// @param scope The lock's LockOptions::scope.
  /// @param prefix The ClientOptions::prefix of the lock's client.
  /// @returns Whether the lock had a holder on this server.
  /// @throws InvalidKey if `key` is empty.
  bool take_away(std::string_view key, std::string_view scope = {},
                 std::string_view prefix = ClientOptions{}.prefix);

 private:
  class MEMCACHEDLOCK_HIDDEN State;
  std::unique_ptr<State> state_;
};

}  // namespace memcachedlock::testing
