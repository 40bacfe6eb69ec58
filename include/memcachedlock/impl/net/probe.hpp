// Diagnoses connection problems by probing what kind of service is listening at an address.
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
  /// What is wrong and how to fix it. An error message puts this text after the server's name, or
  /// after "is unavailable:" if the problem is transient.
  std::string text;
  bool is_transient = false;  ///< The problem may resolve itself.
};

/// Probes the server to improve the message of an error that the caller throws in any case. The
/// probe uses its own connections because libmemcached does not expose unexpected responses.
/// Returns nullopt if the server is a healthy memcached or does not respond. Takes at most `limit`.
std::optional<ServiceProblem> identify_service(const ServerAddress& server,
                                               const ClientOptions& options,
                                               std::chrono::milliseconds limit);

/// Like identify_service(), but for a caller that reports the server as unavailable whatever the
/// probe finds, so the result is always marked as transient. Takes at most a twentieth of
/// `operation_timeout`.
std::optional<ServiceProblem> explain_outage(const ServerAddress& server,
                                             const ClientOptions& options);

/// Returns the nodes of a managed cluster, such as ElastiCache, as a server list. Returns nullopt
/// unless `server` is the configuration endpoint of a cluster with several nodes.
std::optional<std::string> nodes_of_cluster(const ServerAddress& server,
                                            const ClientOptions& options);

}  // namespace memcachedlock::detail
