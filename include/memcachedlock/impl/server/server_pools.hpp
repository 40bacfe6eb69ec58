// The connection pools of one client for one server.
#pragma once

#include <optional>
#include <string>

#include "../connection/connection_pool.hpp"
#include "../net/notification_socket.hpp"
#include "../platform/process.hpp"
#include "../platform/server_threads.hpp"
#include "../platform/shared_by_name.hpp"

namespace memcachedlock::detail {

/// The per-server objects that all clients in this process share.
struct ProcessWideState {
  explicit ProcessWideState(const std::string& server)
      : threads(shared_by_name<ServerThreads>(server)),
        notification_socket(shared_by_name<NotificationSocket>(server)) {}
  const std::shared_ptr<ServerThreads> threads;
  const std::shared_ptr<NotificationSocket> notification_socket;
};

/// Whether the calling thread belongs to the application, or acquires for one of its event loops.
[[nodiscard]] inline bool is_foreground_thread() noexcept {
  return !Scheduler::is_background() || Scheduler::has_role(Scheduler::Role::acquiring);
}

/// Foreground threads (the application's, and the pool that acquires for event loops) share one set
/// of connections. Other background threads have separate connections, so that a renewal waits for
/// the application only if new connections fail. Keeps references to its arguments. Thread-safe.
class ServerPools {
 public:
  ServerPools(const ServerAddress& address, const std::string& name, const ClientOptions& options,
              PerProcess<ProcessWideState>& process_wide_state)
      : address_(address),
        name_(name),
        options_(options),
        process_wide_state_(process_wide_state) {}

  ConnectionPool& foreground() {
    return foreground_.get(address_, options_, options_.connections, handshake_throttle());
  }
  ConnectionPool& background() {
    // One connection for renewals, one for the task that polls for server restarts, and two for
    // observers and callbacks that send requests from other background threads.
    constexpr std::size_t max_background_connections = 4;
    return background_.get(address_, options_, max_background_connections, handshake_throttle());
  }
  ConnectionPool& of_this_thread() {
    // Create this server's process-wide schedulers and notification socket object now. A later
    // release uses them, and must not need to allocate memory.
    (void)process_wide_state_.get(name_);
    return is_foreground_thread() ? foreground() : background();
  }

  /// Closes the idle connections, so that the next request resolves the host name again. Keeps
  /// those that lead to the memcached process `kept_incarnation`.
  void disconnect(std::optional<std::uint64_t> kept_incarnation = {}) {
    foreground().discard_idle(kept_incarnation);
    background().discard_idle(kept_incarnation);
  }

 private:
  /// Returns null if new connections need neither TLS nor authentication.
  HandshakeThrottle* handshake_throttle() {
    return options_.tls || !options_.sasl_user.empty() ? &handshake_throttle_.get() : nullptr;
  }

  const ServerAddress& address_;
  const std::string& name_;
  const ClientOptions& options_;
  PerProcess<ProcessWideState>& process_wide_state_;
  PerProcess<HandshakeThrottle> handshake_throttle_;
  PerProcess<ConnectionPool> foreground_;
  PerProcess<ConnectionPool> background_;
};

}  // namespace memcachedlock::detail
