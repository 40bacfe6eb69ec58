// Polls servers in the background: those of majority locks for as long as their client lives.
//
// A restart guard begins when the first client finds that the server has restarted. So a server
// that no lock needs just now must be polled too, or it could not stand in for another.
#pragma once

#include <chrono>
#include <memory>

#include "cluster.hpp"

namespace memcachedlock::detail {

/// Polls all servers of the list from now on, six times within the restart guard of this lease.
/// Those that the client has not used yet are polled at once. Further calls add no polls.
void poll_servers(const std::shared_ptr<Cluster>& cluster,
                  std::chrono::milliseconds lease) noexcept;

/// Polls a server once, soon. That makes its item, from which all restart guards count.
/// Repeats that each second before `until`, so that the guards of two restarts don't add up.
void poll_restarted_server(const std::shared_ptr<Cluster>& cluster, Server& server,
                           Clock::time_point until = {}) noexcept;

/// A CallerScope that probes the servers which its caller skips. One request is always under way to
/// a silent server, so callers use it again as soon as it answers.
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
