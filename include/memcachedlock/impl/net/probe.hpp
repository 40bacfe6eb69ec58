// Finds out what answers at an address, if it is not a memcached that is fit for locks.
#pragma once

#include <chrono>
#include <optional>
#include <string>

#include "memcachedlock/client_options.hpp"
#include "memcachedlock/servers.hpp"

namespace memcachedlock::detail {

inline constexpr const char* auth_required_message =
    "requires authentication (SASL): set ClientOptions::sasl_user, with Protocol::binary";

struct ServiceProblem {
  /// The cause and advice. It follows the server's name, and "is unavailable:" if it is transient.
  std::string text;
  bool is_transient = false;      ///< the problem may end by itself
  bool is_not_listening = false;  ///< nothing listens at the address
};

/// Queries the server over connections of its own, because libmemcached does not report what
/// answered. The result improves the text of an error that is thrown in any case. Returns nothing
/// for a memcached without fault, or if there is no answer. Takes at most `limit`.
std::optional<ServiceProblem> identify_service(const ServerAddress& server,
                                               const ClientOptions& options,
                                               std::chrono::milliseconds limit);

/// The same for a failure that counts as an outage in any case, so the result is transient. Takes
/// at most a twentieth of `operation_timeout`.
std::optional<ServiceProblem> explain_outage(const ServerAddress& server,
                                             const ClientOptions& options);

/// Returns the nodes of a managed cluster, such as ElastiCache, as a server list. Returns nothing
/// unless `server` is the configuration address of a cluster with several nodes.
std::optional<std::string> nodes_of_cluster(const ServerAddress& server,
                                            const ClientOptions& options);

}  // namespace memcachedlock::detail
