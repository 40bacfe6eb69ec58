#include "other_servers.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <chrono>
#include <exception>
#include <utility>

#include "../base/parallel.hpp"
#include "../server/metadata_store.hpp"
#include "memcachedlock/detail/messages/wording.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

namespace {

void read_peer_metadata(PeerResponse& response, const Key& key, CallerKind caller) {
  Server& server = *response.from;
  const auto began = Clock::now();
  try {
    response.metadata = read_metadata(server, key.text()).metadata;
  } catch (const Unavailable& error) {
    response.error = error.what();
    // This read can do without the server, so later reads need not wait for it.
    if (server.sender().is_slow_failure(Clock::now() - began)) {
      server.breaker().open(CircuitBreaker::State::silent, error, Clock::now(), caller);
    }
  } catch (const std::exception& error) {
    response.error = error.what();
  }
}

void raise_max_lease_on(Server& server, const Key& key, std::chrono::milliseconds lease,
                        std::optional<VersionedMetadata> stored_metadata) {
  update_metadata(server, key, std::move(stored_metadata), [&](ServerMetadata& metadata) {
    metadata.max_lease = std::max(metadata.max_lease, lease);
  });
}

}  // namespace

std::vector<Server*> other_servers(const Membership& membership, const Server* excluded) {
  std::vector<Server*> servers;
  for (const Routing* list : {membership.next, membership.list}) {
    if (list == nullptr) continue;
    for (Server* server : list->servers()) {
      if (server != excluded && !std::ranges::contains(servers, server)) servers.push_back(server);
    }
  }
  std::ranges::stable_partition(
      servers, [](Server* server) { return !server->breaker().is_open_after_timeout(); });
  return servers;
}

std::vector<PeerResponse> read_all_metadata(const std::vector<Server*>& servers, const Key& key) {
  std::vector<PeerResponse> responses;
  responses.reserve(servers.size());
  std::vector<PeerResponse*> pending_responses;
  for (Server* server : servers) {
    responses.push_back({server});
    try {
      // Check the circuit breaker on this thread. Whether a server is skipped depends on the
      // thread-local CallerScope, which the worker threads below do not have.
      server->sender().throw_if_skipped(key.text());
      pending_responses.push_back(&responses.back());
    } catch (const Unavailable& error) {
      responses.back().error = error.what();
    }
  }
  const CallerKind caller = CallerScope::current();
  in_parallel(pending_responses,
              [&](PeerResponse* response) { read_peer_metadata(*response, key, caller); });
  for (const PeerResponse* response : pending_responses) {
    if (response->from->breaker().is_open_after_timeout())
      CallerScope::ensure_recovery_probe(*response->from);
  }
  return responses;
}

void update_lists_consulting_peers(MembershipTracker& membership_tracker, Server& server,
                                   const VersionedMetadata& stored_metadata, const Key& key) {
  try {
    membership_tracker.update_membership(server, stored_metadata, key);
    return;
  } catch (const ServersDiffer&) {
    const Membership membership_before = membership_tracker.membership();
    std::vector<Server*> peers = other_servers(membership_before, &server);
    std::erase_if(peers, [](Server* other) {
      return !other->restart_tracker().state().has_seen_metadata() ||
             other->breaker().is_open_after_timeout();
    });
    for (const PeerResponse& response : read_all_metadata(peers, key)) {
      if (!is_confirmed(response.metadata)) continue;
      try {
        membership_tracker.update_membership(*response.from, *response.metadata, key);
      } catch (const Error&) {
        // A problem on this peer must not fail a request to a different server.
      }
      if (membership_tracker.membership() != membership_before) break;
    }
  }
  membership_tracker.update_membership(server, stored_metadata, key);
}

bool detect_list_change(MembershipTracker& membership_tracker, const Server& unresponsive,
                        const Key& key) {
  const Membership membership_before = membership_tracker.membership();
  std::vector<Server*> peers = other_servers(membership_before, &unresponsive);
  std::erase_if(peers, [](Server* other) { return other->breaker().is_open_after_timeout(); });
  for (const PeerResponse& response : read_all_metadata(peers, key)) {
    if (!is_confirmed(response.metadata)) continue;
    try {
      update_lists_consulting_peers(membership_tracker, *response.from, *response.metadata, key);
      membership_tracker.report_list_change(*response.from);
      if (membership_tracker.membership() != membership_before) return true;
    } catch (const ServersDiffer&) {
      throw;
    } catch (const ServerError&) {
      // A problem on this peer must not fail a request to a different server.
    }
  }
  return false;
}

void raise_longest_lease(MembershipTracker& membership_tracker, Server& target, const Key& key,
                         std::chrono::milliseconds lease, bool require_all_servers) {
  const auto throw_if_any_failed = [&](const std::vector<PeerResponse>& peer_responses) {
    for (const PeerResponse& peer : peer_responses) {
      if (!require_all_servers || peer.error.empty()) continue;
      throw Unavailable(
          fmt::format("a lease of {} ms is longer than any earlier lease, so all "
                      "servers must record it once, but {} does not respond ({})",
                      lease.count(), peer.from->name(), without_library_prefix(peer.error)),
          key.text(), peer.from->name());
    }
  };
  // Read all servers before writing to any, because clients assume that a lease recorded on one
  // server is recorded on all.
  std::vector<PeerResponse> peer_responses =
      read_all_metadata(other_servers(membership_tracker.membership(), &target), key);
  throw_if_any_failed(peer_responses);
  const auto target_metadata = read_metadata(target, key.text()).metadata;
  in_parallel(peer_responses, [&](PeerResponse& peer) {
    try {
      raise_max_lease_on(*peer.from, key, lease, peer.metadata);
    } catch (const std::exception& error) {
      peer.error = error.what();
    }
  });
  throw_if_any_failed(peer_responses);
  raise_max_lease_on(target, key, lease, target_metadata);
}

}  // namespace memcachedlock::detail
