// testing::Server: a memcached inside the process, for the tests of a program that uses locks.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <memory>
#include <string>
#include <string_view>

#include "memcachedlock/client_options.hpp"

/// Help for the tests of programs that use locks.
namespace memcachedlock::testing {

/// A model of memcached that runs in a thread of the test's process, on a private Unix socket.
/// @code
/// memcachedlock::testing::Server server;
/// const memcachedlock::MemcachedClient client(server.address());
/// @endcode
/// All locks work on it, in real time, also from child processes. For a MajorityLock, join the
/// addresses of three servers with commas. It has the commands that locks, inspect() and
/// break_lock() need, so list_locks() and diagnose() do not work on it.
///
/// Thread safe. In a forked child, the members that change the server throw std::system_error.
class MEMCACHEDLOCK_EXPORT Server {
 public:
  /// Starts the server. It grants locks at once, without a pause or a restart guard. Its fencing
  /// tokens are higher than those of servers that were used before.
  /// @throws std::system_error if the system can't make its directory, socket or thread.
  Server();
  /// Stops the server, and removes its socket. In a forked child it leaves the server alone.
  ~Server();
  Server(const Server&) = delete;
  Server& operator=(const Server&) = delete;

  /// Returns the address for a MemcachedClient. It stays the same over restarts.
  [[nodiscard]] const std::string& address() const noexcept;

  /// Ends the server as a crash does: its locks are gone, and it refuses connections.
  void stop();
  /// Stops the server if it runs, and starts it empty. Clients treat that as any restart of
  /// memcached: holders write their entries again, and other acquires wait.
  /// @throws std::system_error if the system can't make the socket or the thread.
  void restart();
  /// Lets the server hang: it answers nothing, but keeps its locks, and their leases run on.
  void pause();
  /// Ends a pause. The server then answers the requests that came meanwhile.
  /// @throws std::system_error if the system can't start the thread.
  void resume();

  /// Takes a lock away from its holders, as an operator does with break_lock().
  ///
  /// A holder notices that at its next renewal, extend() or release(). For a MajorityLock, call
  /// this on all three servers. One of them may have no holder, because two suffice.
  /// @param key The key of the lock.
  /// @param scope LockOptions::scope of the lock.
  /// @param prefix ClientOptions::prefix of its client.
  /// @returns Whether the lock had a holder at this server.
  /// @throws InvalidKey if `key` is empty.
  bool take_away(std::string_view key, std::string_view scope = {},
                 std::string_view prefix = ClientOptions{}.prefix);

 private:
  class MEMCACHEDLOCK_HIDDEN State;
  std::unique_ptr<State> state_;
};

}  // namespace memcachedlock::testing
