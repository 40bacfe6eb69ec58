// The connections to one server, each lent to one thread at a time.
//
// A Server has one pool for callers and event loops, and one for the other background threads, so
// that renewals don't wait for callers. The connection for renewals is opened before a lock with
// `renew` is acquired. If no new connection can be made, the open ones of either pool serve.
#pragma once

#include <chrono>
#include <condition_variable>
#include <list>
#include <memory>
#include <optional>
#include <vector>

#include "../net/handshake_throttle.hpp"
#include "../platform/mutex.hpp"
#include "connection.hpp"
#include "memcachedlock/client_options.hpp"
#include "memcachedlock/servers.hpp"
#include "wait_limit.hpp"

namespace memcachedlock::detail {

/// Thread safe. Waiting threads are served in the order in which they came.
class ConnectionPool {
 public:
  class PooledConnection;

  /// `most` is the limit of connections that are open at once. `handshakes` is null if a new
  /// connection needs none.
  ConnectionPool(const ServerAddress& address, const ClientOptions& options, std::size_t most,
                 HandshakeThrottle* handshakes);

  /// Returns nothing if no connection became idle, or could be opened, within `limit`. Makes no
  /// request.
  std::optional<PooledConnection> borrow(const WaitLimit& limit);
  /// The number of connections that are open or being opened.
  [[nodiscard]] std::size_t size();
  /// Whether any connection has been answered, be it idle or in use.
  [[nodiscard]] bool has_open();
  [[nodiscard]] bool is_full() { return size() == max_connections_; }

  /// Whether a request would have to wait for a connection that is in use.
  [[nodiscard]] bool is_exhausted();
  /// Lets requests wait for the open connections for a second, because a new one has failed.
  void stop_growing();
  /// If no connection is idle, lets requests wait this long for an open one before they connect.
  void delay_growth(Clock::duration time);
  /// Closes the idle connections, but for those that lead to this ClockReading::incarnation().
  void discard_idle(std::optional<std::uint64_t> kept_incarnation = {});

 private:
  /// An idle connection, or else the right to open one.
  struct Loan {
    std::unique_ptr<Connection> connection = {};
    HandshakeThrottle::Permit handshake = {};
  };
  /// A thread that waits for a connection.
  struct Waiter {
    std::condition_variable_any woken;
    std::unique_ptr<Connection> connection;  // handed to it, which ends its wait
  };

  /// Returns nothing if the limit has passed.
  std::optional<Loan> check_out(const WaitLimit& limit);
  [[nodiscard]] bool may_grow() const MCL_REQUIRES(mutex_);
  std::optional<Loan> try_to_open() MCL_REQUIRES(mutex_);
  void wake_first_waiter() MCL_REQUIRES(mutex_);
  /// Gives the connection to the thread that has waited longest, or keeps it idle. Null means that
  /// the connection was closed.
  void check_in(std::unique_ptr<Connection> connection, bool used_before) noexcept;

  const ServerAddress& address_;
  const ClientOptions& options_;
  const std::size_t max_connections_;
  HandshakeThrottle* const handshakes_;
  Mutex mutex_;
  std::list<Waiter*> waiters_ MCL_GUARDED_BY(mutex_);
  std::vector<std::unique_ptr<Connection>> idle_ MCL_GUARDED_BY(mutex_);
  std::size_t connection_count_ MCL_GUARDED_BY(mutex_) = 0;
  std::size_t opening_ MCL_GUARDED_BY(mutex_) =
      0;  // those of `connection_count_` that have their first request
  Clock::time_point grows_from_ MCL_GUARDED_BY(mutex_){};
};

/// A connection while one thread uses it for one request. It is closed at the end unless keep() was
/// called, because a late answer may still come after a failure.
class ConnectionPool::PooledConnection {
 public:
  PooledConnection(PooledConnection&& other) noexcept = default;
  PooledConnection& operator=(PooledConnection&& other) noexcept = default;
  ~PooledConnection();

  Connection& operator*() const { return *connection_; }
  Connection* operator->() const { return connection_.get(); }
  [[nodiscard]] bool used_before() const noexcept { return used_before_; }
  /// Calls Connection::begin(), and ends the turn for its handshake.
  void begin(std::chrono::milliseconds limit);
  /// Lets the connection go back to the pool. Must be called only if the request was answered.
  void keep() noexcept { keep_ = true; }
  /// Closes the idle connections after this one failed. They are probably broken too, because the
  /// server has gone or a firewall has forgotten them.
  void discard_idle() { pool_->discard_idle(); }

 private:
  friend class ConnectionPool;
  PooledConnection(ConnectionPool& pool, Loan loan, bool used_before) noexcept;

  ConnectionPool* pool_;
  std::unique_ptr<Connection> connection_;
  HandshakeThrottle::Permit handshake_;
  bool used_before_;
  bool keep_ = false;
};

}  // namespace memcachedlock::detail
