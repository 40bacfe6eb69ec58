// Hides the differences between libpqxx versions, and tracks the advisory locks of each connection.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <poll.h>

#include <atomic>
#include <chrono>
#include <cstdint>
#include <map>
#include <mutex>
#include <optional>
#include <pqxx/pqxx>
#include <stop_token>
#include <string>
#include <thread>

#include "memcachedlock/detail/interruptible_sleep.hpp"
#include "memcachedlock/detail/thread_name.hpp"

namespace memcachedlock::detail {

/// Runs a statement with parameters.
template <class... Args>
pqxx::result exec_params(pqxx::transaction_base& work, const std::string& statement,
                         const Args&... args) {
#if PQXX_VERSION_MAJOR > 7 || (PQXX_VERSION_MAJOR == 7 && PQXX_VERSION_MINOR >= 10)
  return work.exec(statement, pqxx::params(args...));
#else
  return work.exec_params(statement, args...);
#endif
}

/// Returns whether both libpq and the kernel consider the connection open. libpq 13 still reports
/// an open connection after a statement has failed with a TCP timeout.
inline bool is_session_open(const pqxx::connection& connection) {
  if (!connection.is_open()) return false;
  pollfd descriptor{.fd = connection.sock(), .events = 0, .revents = 0};
  (void)::poll(&descriptor, 1, /*timeout=*/0);
  return (descriptor.revents & POLLHUP) == 0;
}

/// Closes the session, which releases all its advisory locks.
template <class Connection>
void close_session(Connection& connection) noexcept {
  if constexpr (requires { connection.disconnect(); }) {
    connection.disconnect();
  } else {
    connection.close();
  }
}

#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
enum class Reconnect { allowed, forbidden };

/// Sets whether libpqxx 6 reconnects automatically after the session has ended. It must not while
/// the session holds locks, because the application would continue without them.
template <class Connection>
void set_reconnect([[maybe_unused]] Connection& connection, Reconnect reconnect) {
  [[maybe_unused]] const bool is_forbidden = reconnect == Reconnect::forbidden;
  if constexpr (requires { connection.inhibit_reactivation(is_forbidden); }) {
    connection.inhibit_reactivation(is_forbidden);
  }
}

/// Reconnects if the session has ended: libpqxx 6 does not do so for a statement with parameters.
template <class Connection>
void reconnect_if_closed([[maybe_unused]] Connection& connection) {
  if constexpr (requires { connection.activate(); }) {
    if (!connection.is_open()) connection.activate();
  }
}
#pragma GCC diagnostic pop

/// The backend process ID of a PostgreSQL session, obtained in two ways. The two differ behind a
/// connection pooler, which reports a made-up ID when the client connects.
struct PostgresSession {
  int announced = 0;  ///< the ID that the server announced when the connection was opened
  int backend = 0;    ///< the ID that an SQL statement sees

  [[nodiscard]] bool is_pooled() const { return announced != backend; }
};

/// The advisory locks that each connection of the process holds. Automatic reconnection is disabled
/// while a connection has locks, because a new session would not have them. It is enabled again
/// when the last lock is released. Thread-safe. The class is exported so that shared objects built
/// with hidden visibility all use the same table.
class MEMCACHEDLOCK_EXPORT LockedConnections {
 public:
  /// Returns a unique serial number for the calling thread. std::thread::id is unsuitable because a
  /// later thread may reuse it.
  [[nodiscard]] static std::uint64_t this_thread() {
    static std::atomic<std::uint64_t> last_thread_serial{0};
    thread_local const std::uint64_t thread_serial = ++last_thread_serial;
    return thread_serial;
  }

  /// One advisory lock of a session.
  struct Hold {
    PostgresSession session;
    std::uint64_t thread = this_thread();
    int depth = 0;  ///< how many nested lock objects hold this advisory lock
  };

  static void add(pqxx::connection& connection, const std::string& key, PostgresSession session) {
    const std::lock_guard lock(mutex);
    ++keys[&connection].try_emplace(key, Hold{.session = session}).first->second.depth;
    set_reconnect(connection, Reconnect::forbidden);
  }
  [[nodiscard]] static std::optional<Hold> find(pqxx::connection& connection,
                                                const std::string& key) {
    const std::lock_guard lock(mutex);
    const auto locks_it = keys.find(&connection);
    if (locks_it == keys.end() || !locks_it->second.contains(key)) return std::nullopt;
    return locks_it->second.at(key);
  }
  template <class Predicate>
  [[nodiscard]] static std::optional<Hold> find_if(pqxx::connection& connection,
                                                   const Predicate& matches) {
    const std::lock_guard lock(mutex);
    const auto locks_it = keys.find(&connection);
    if (locks_it == keys.end()) return std::nullopt;
    for (const auto& [key, hold] : locks_it->second) {
      if (matches(hold)) return hold;
    }
    return std::nullopt;
  }
  /// Reconnects if the session has ended, unless the connection has locks.
  static void prepare(pqxx::connection& connection) {
    const std::lock_guard lock(mutex);
    if (!keys.contains(&connection)) reconnect_if_closed(connection);
  }
  /// Removes one hold on `key`. When the last key is removed, reconnecting is allowed again unless
  /// `should_stay_closed` is set.
  static void remove(pqxx::connection& connection, const std::string& key,
                     bool should_stay_closed) noexcept {
    const std::lock_guard lock(mutex);
    const auto locks_it = keys.find(&connection);
    if (locks_it == keys.end()) return;
    const auto hold = locks_it->second.find(key);
    if (hold != locks_it->second.end() && --hold->second.depth == 0) locks_it->second.erase(hold);
    if (!locks_it->second.empty()) return;
    keys.erase(locks_it);
    if (should_stay_closed) return;
    try {
      set_reconnect(connection, Reconnect::allowed);
    } catch (const std::exception&) {  // The connection's next statement reports the problem.
    }
  }

 private:
  static inline std::mutex mutex;
  static inline std::map<pqxx::connection*, std::map<std::string, Hold>> keys;
};

/// While this object lives, a stop request on `stop` cancels the statement that is running on the
/// connection. PostgreSQL ignores a cancellation that arrives before the statement, so a helper
/// thread keeps repeating it.
class CancelOnStop {
 public:
  CancelOnStop(pqxx::connection& connection, const std::stop_token& stop) {
    if (!stop.stop_possible()) return;
    thread_ = std::jthread([&connection, stop](const std::stop_token& destructor_stop) {
      name_this_thread("mcl-pg-cancel");
      std::stop_source either_stop;
      const std::stop_callback on_caller_stop(stop, [&] { either_stop.request_stop(); });
      const std::stop_callback on_destruction(destructor_stop, [&] { either_stop.request_stop(); });
      while (!either_stop.stop_requested())
        interruptible_sleep(either_stop.get_token(), std::chrono::hours(1));
      while (!destructor_stop.stop_requested()) {
        try {
          connection.cancel_query();
        } catch (const std::exception&) {  // retried in the next iteration
        }
        interruptible_sleep(destructor_stop, std::chrono::milliseconds(50));
      }
    });
  }

 private:
  std::jthread thread_;
};

}  // namespace memcachedlock::detail
