// Polls servers in the background. The servers of majority locks are polled for the lifetime of
// their client.
//
// After a restart, a server grants no locks until the erased leases would have expired (the restart
// guard), and that wait starts only when the first client notices the restart. A server that no
// lock currently needs must therefore be polled too, or it would still be waiting when it has to
// take over from a failed server.
#pragma once

#include <chrono>
#include <memory>

#include "cluster.hpp"

namespace memcachedlock::detail {

/// Starts polling all servers of the list, so that restarts are noticed early. The interval is a
/// sixth of `lease` or of ClientOptions::restart_window, whichever is longer, but at least 500 ms.
/// Servers that the client has not used yet are polled immediately. Idempotent.
void poll_servers(const std::shared_ptr<Cluster>& cluster,
                  std::chrono::milliseconds lease) noexcept;

/// Brings the server's next poll forward, because the locks that avoid a server cannot notice its
/// recovery.
void poll_soon(const std::shared_ptr<Cluster>& cluster, Server& server,
               std::chrono::milliseconds lease) noexcept;

/// Schedules a poll that recreates the metadata of a restarted server, because the wait before it
/// grants locks again counts from the creation of that metadata. The poll repeats every second
/// until `until`, so that the wait after a second restart also starts promptly.
void poll_restarted_server(const std::shared_ptr<Cluster>& cluster, Server& server,
                           Clock::time_point until = {}) noexcept;

/// A CallerScope that starts a background recovery check (a probe) for each server whose circuit
/// breaker is open. The probe keeps sending requests to the unresponsive server, so callers can use
/// the server again as soon as it responds.
class ProbingScope final : public CallerScope {
 public:
  /// Keeps a reference to `cluster`.
  ProbingScope(const std::shared_ptr<Cluster>& cluster, CallerKind caller) noexcept
      : CallerScope(caller), cluster_(cluster) {}

 private:
  void start_probe(Server& server) const noexcept override;

  const std::shared_ptr<Cluster>& cluster_;
};

}  // namespace memcachedlock::detail
