// The connections to one server, each lent to one thread at a time.
//
// A Server has one pool for application threads and event loops, and one for the other background
// threads, so that renewals never queue behind the application. If a new connection fails, the
// request falls back to an open connection of either pool.
#pragma once

#include <chrono>
#include <list>
#include <memory>
#include <optional>
#include <string>
#include <thread>
#include <vector>

#include "../net/handshake_throttle.hpp"
#include "../platform/condition_variable.hpp"
#include "../platform/mutex.hpp"
#include "connection.hpp"
#include "connection_wait.hpp"
#include "memcachedlock/client_options.hpp"
#include "memcachedlock/servers.hpp"

namespace memcachedlock::detail {

/// Why a request got no connection.
struct PoolShortage {
  enum class Kind { all_in_use, connect_failed, handshake_pending, not_grown } kind;
  std::string connect_error = {};
};

/// Thread-safe. Waiting threads get connections in FIFO order.
class ConnectionPool final : private HandshakeThrottle::Listener {
 public:
  class PooledConnection;
  static constexpr std::chrono::seconds pause_after_failure{1};
  static constexpr std::chrono::seconds max_idle_time{30};

  /// At most `max_connections` connections and kept sessions are open at once. `handshake_throttle`
  /// is null if new connections need neither a TLS handshake nor authentication.
  ConnectionPool(const ServerAddress& address, const ClientOptions& options,
                 std::size_t max_connections, HandshakeThrottle* handshake_throttle);
  ~ConnectionPool();

  /// Returns an idle or new connection, or nullopt if none became available within `limit`. Does
  /// not contact the server.
  std::optional<PooledConnection> borrow(const ConnectionWait& limit);
  /// The number of connections that are open or being opened.
  [[nodiscard]] std::size_t size();
  /// Whether any connection, idle or in use, has completed a request.
  [[nodiscard]] bool has_open_connection();
  [[nodiscard]] bool has_idle_connection();

  /// Returns why a request that has waited since `began` got no connection.
  [[nodiscard]] PoolShortage shortage_since(Clock::time_point began);
  /// Whether a request would have to wait for a connection that is in use.
  [[nodiscard]] bool is_exhausted();
  /// Stops opening connections for `pause_after_failure`, so that requests wait for the open ones.
  /// `cause` says why a new connection has failed.
  void pause_new_connections(std::string cause);
  /// Makes the calling thread wait up to `delay` for an open connection before it opens a new one.
  /// Other threads still grow the pool, so that they do not keep taking turns with this one.
  void delay_new_connections(Clock::duration delay);
  /// Closes the idle connections, except those to the run of memcached that `kept_incarnation`
  /// identifies.
  void discard_idle(std::optional<std::uint64_t> kept_incarnation = {},
                    bool keeps_sessions = false);
  /// Closes the idle connections that have deleted keys to read, and sends those reads first.
  void read_deleted_keys_and_close() noexcept;

 private:
  /// Lists a pool for read_deleted_keys_and_close() at process exit, because the default clients
  /// are never destroyed.
  class ExitRegistration {
   public:
    explicit ExitRegistration(ConnectionPool& pool);
    ~ExitRegistration();
    ExitRegistration(const ExitRegistration&) = delete;
    ExitRegistration& operator=(const ExitRegistration&) = delete;

   private:
    ConnectionPool& pool_;
  };
  /// An idle connection or, if `connection` is null, permission to open one.
  struct ConnectionOrPermit {
    std::unique_ptr<Connection> connection = {};
    HandshakeThrottle::Permit handshake_permit = {};
  };
  /// A thread that waits for a connection.
  struct Waiter {
    ConditionVariable wakeup;
    std::unique_ptr<Connection> connection;  // set by check_in() to end the wait
  };

  /// Waits for an idle connection or for permission to open a new one. Returns nullopt if `limit`
  /// expires first.
  std::optional<ConnectionOrPermit> check_out(const ConnectionWait& limit);
  /// Closes the connections that have been idle since `time`, except the one to be lent next.
  void close_unused_since(Clock::time_point time) MCL_REQUIRES(mutex_);
  /// Returns until when the calling thread should wait for an open connection.
  [[nodiscard]] Clock::time_point end_of_pause() const MCL_REQUIRES(mutex_);
  [[nodiscard]] bool may_open_connection(Clock::time_point now) const MCL_REQUIRES(mutex_);
  std::optional<ConnectionOrPermit> try_reserve_new_connection(Clock::time_point now)
      MCL_REQUIRES(mutex_);
  [[nodiscard]] HandshakeThrottle::Priority handshake_priority() const MCL_REQUIRES(mutex_);
  /// Returns the first time after `tried_at` at which a delay of new connections ends, or max().
  [[nodiscard]] Clock::time_point next_chance_to_open(Clock::time_point tried_at) const
      MCL_REQUIRES(mutex_);
  void on_handshake_end() noexcept override;
  void wake_first_waiter() MCL_REQUIRES(mutex_);
  /// Hands the connection to the thread that has waited longest, or adds it to the idle list. A
  /// null `connection` means that the borrower has closed it.
  void check_in(std::unique_ptr<Connection> connection, bool was_already_open) noexcept;

  const ServerAddress& address_;
  const ClientOptions& options_;
  const std::size_t max_connections_;
  HandshakeThrottle* const handshake_throttle_;
  std::optional<KeptSessions> sessions_;  // Empty without TLS.
  Mutex mutex_;
  std::list<Waiter*> waiters_ MCL_GUARDED_BY(mutex_);
  std::vector<std::unique_ptr<Connection>> idle_connections_ MCL_GUARDED_BY(mutex_);
  std::size_t connection_count_ MCL_GUARDED_BY(mutex_) = 0;
  // The number of connections that are still on their first request. They are included in
  // `connection_count_`.
  std::size_t opening_connection_count_ MCL_GUARDED_BY(mutex_) = 0;
  Clock::time_point no_new_connections_until_ MCL_GUARDED_BY(mutex_){};
  // The last caller of delay_new_connections(), and the end of its delay.
  std::thread::id delayed_thread_ MCL_GUARDED_BY(mutex_);
  Clock::time_point delayed_until_ MCL_GUARDED_BY(mutex_){};
  std::string pause_cause_ MCL_GUARDED_BY(mutex_);
  // Declared last, so that the pool is listed only while its other members exist.
  const ExitRegistration exit_registration_{*this};
};

/// A connection that one thread has borrowed for one request. The destructor closes the connection
/// unless keep() was called, because after a failure a late response could be mistaken for the next
/// one.
class ConnectionPool::PooledConnection {
 public:
  PooledConnection(PooledConnection&& other) noexcept = default;
  PooledConnection& operator=(PooledConnection&& other) noexcept = default;
  ~PooledConnection();

  Connection& operator*() const { return *connection_; }
  Connection* operator->() const { return connection_.get(); }
  [[nodiscard]] bool was_already_open() const noexcept { return was_already_open_; }
  /// Gives a new connection its TLS session, and calls Connection::begin(). Then releases the
  /// HandshakeThrottle permit, so that another connection may start its handshake.
  void begin(std::chrono::milliseconds limit);
  /// Makes the destructor return the connection to the pool. Call this only after the complete
  /// response has arrived.
  void keep() noexcept { should_return_to_pool_ = true; }
  /// Closes the pool's idle connections after this one has failed. They are probably broken too,
  /// because the server is down or a firewall has dropped them.
  void discard_idle(bool keeps_sessions) { pool_->discard_idle({}, keeps_sessions); }
  /// Tries to keep the TLS session of a request that has timed out, and returns whether it did.
  bool keep_session() noexcept {
    return pool_->sessions_ && pool_->sessions_->keep(connection_->release_session());
  }

 private:
  friend class ConnectionPool;
  PooledConnection(ConnectionPool& pool, ConnectionOrPermit connection_or_permit,
                   bool was_already_open) noexcept;

  ConnectionPool* pool_;
  std::unique_ptr<Connection> connection_;
  HandshakeThrottle::Permit handshake_permit_;
  bool was_already_open_;
  bool should_return_to_pool_ = false;
};

}  // namespace memcachedlock::detail
