#include "probe.hpp"

#include <fmt/format.h>

#include <sstream>
#include <string_view>
#include <utility>

#include "../base/failure.hpp"
#include "../platform/clock.hpp"
#include "environment.hpp"
#include "memcachedlock/detail/messages/wording.hpp"
#include "resolver.hpp"
#include "socket.hpp"

namespace memcachedlock::detail {

namespace {

using namespace std::string_view_literals;

/// The server to probe and the deadline for the whole probe.
struct ProbeTarget {
  ProbeTarget(const ServerAddress& server, const ClientOptions& options,
              std::chrono::milliseconds limit)
      : address(server), tls(tls_options_for(address, options)), deadline(Clock::now() + limit) {}
  const ServerAddress& address;
  const std::optional<TlsOptions> tls;
  const Clock::time_point deadline;
};

/// Sends `request` on a new connection and returns the first bytes of the response, or the whole
/// response if it lists the nodes of a cluster (`config get cluster`). Returns "" if the server
/// closed the connection without responding, and nullopt if it reset the connection.
std::optional<std::string> query_unless_reset(const ProbeTarget& target, std::string_view request) {
  const auto deadline = target.deadline;
  const auto remaining = std::chrono::ceil<std::chrono::milliseconds>(deadline - Clock::now());
  if (remaining.count() <= 0) throw Failure(Failure::Kind::timeout, "no time is left");
  RawSocket socket(target.address, target.tls, remaining);
  std::string response;
  try {
    socket.send(request, deadline);
    while (socket.receive(response, deadline) && response.starts_with("CONFIG ") &&
           !response.ends_with("END\r\n")) {  // A long node list arrives in several parts.
    }
  } catch (const Failure& failure) {
    if (failure.kind == Failure::Kind::timeout || failure.kind == Failure::Kind::misconfigured)
      throw;
    if (response.empty()) return std::nullopt;
  }
  if (response.starts_with(connection_limit_response))
    throw Failure(Failure::Kind::disconnected, connection_limit_message);
  return response;
}

/// Like query_unless_reset(), but treats a reset as an empty response, because a server may reset
/// the connection when it does not understand the request.
std::string query(const ProbeTarget& target, std::string_view request) {
  return query_unless_reset(target, request).value_or("");
}

constexpr const char* unsuitable_proxy_message =
    "is a proxy that does not forward every command that locks need, or that routes to several "
    "servers: use the addresses of the memcached servers behind it";

// This message names a proxy as a possible cause only, because a connection to a real memcached can
// also happen to close during the probe.
constexpr const char* partial_support_message =
    "it responds to some commands and closes the connection on others; if it is a proxy, use the "
    "addresses of the memcached servers behind it";

constexpr const char* connection_reset_message =
    "some of its connections are reset; check memcached and the network";

// The `version` command, padded to at least the size of a binary protocol header, so that a
// binary-only memcached does not wait for more bytes.
constexpr std::string_view padded_version_request = "version                \r\n";

constexpr std::string_view get_request = "get memcachedlock\r\n";

constexpr std::string_view sasl_mechanisms_request =
    "\x80\x20\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0"sv;

constexpr const char* auth_not_supported_message =
    "it does not accept authentication; start memcached with -S, or unset ClientOptions::sasl_user";

constexpr const char* auth_on_unix_socket_message =
    "requires authentication (SASL), which libmemcached does not support on a Unix socket: use "
    "TCP, or start memcached without -S and restrict the socket's permissions (-a)";

constexpr const char* binary_only_message =
    "it responded only in the binary protocol; if this persists, choose Protocol::binary, or start "
    "it with another protocol (-B)";

constexpr const char* text_only_message =
    "it responded in time only in the text protocol; if this persists, start it with another "
    "protocol (-B), or if it is a proxy, connect without SASL and the binary protocol";

// A TLS 1.2 ClientHello. Every TLS server responds to it, if only with an alert.
constexpr std::string_view tls_client_hello =
    "\x16\x03\x01\0\x2f\x01\0\0\x2b\x03\x03"
    "0123456789abcdef0123456789abcdef"
    "\0\0\x04\xc0\x2f\0\x9c\x01\0"sv;

ServiceProblem transient_problem(std::string text) {
  return {.text = std::move(text), .is_transient = true};
}

ServiceProblem possible_proxy_problem() {
  return transient_problem(fmt::format("{}; {}", partial_support_message, best_effort_advice()));
}

constexpr const char* tls_required_message =
    "requires TLS, which this client does not use: set ClientOptions::tls, or set "
    "MEMCACHEDLOCK_TLS=on for the command-line tool and MemcachedClient::from_environment()";

bool speaks_tls(const ProbeTarget& target) {
  const std::string response = query(target, tls_client_hello);
  return response.starts_with('\x15') || response.starts_with('\x16');
}

/// Returns whether the server requires SASL authentication, or nullopt if it does not respond in
/// the binary protocol.
std::optional<bool> requires_auth(const ProbeTarget& target) {
  constexpr std::size_t status_offset = 7;
  constexpr char unknown_command_status = '\x81';
  const std::string response = query(target, sasl_mechanisms_request);
  if (!response.starts_with('\x81') || response.size() <= status_offset) return std::nullopt;
  return response[status_offset] != unknown_command_status;
}

/// Explains why a service is unusable, judging by its `response` to memcached's `version` command.
/// Returns null if the service may be a usable memcached.
const char* describe_wrong_service(std::string_view response) {
  if (response.starts_with("CLIENT_ERROR unauthenticated")) {
    return "requires text protocol authentication (-Y), which libmemcached does not support: use "
           "SASL (-S), or a separate memcached without -Y for locks";
  }
  if (response.starts_with("-"))
    return "is a Redis server or uses the Redis protocol; use the address of a memcached server";
  if (response.starts_with("HTTP/"))
    return "is a web server; use the address of a memcached server";
  constexpr std::string_view version = "VERSION";
  const bool is_version_response =
      version.starts_with(response.substr(0, version.size()));  // The response may be partial.
  const bool is_error_response =
      response.find("ERROR") < 8;  // Matches `ERROR` and `SERVER_ERROR ...`.
  return is_version_response || is_error_response ? nullptr : wrong_service_message;
}

/// Checks for a protocol or authentication mismatch between the server and a binary protocol
/// client.
std::optional<ServiceProblem> diagnose_for_binary_client(const ProbeTarget& target,
                                                         const ClientOptions& options,
                                                         bool speaks_text_protocol) try {
  const auto needs_auth = requires_auth(target);
  if (!needs_auth && query(target, get_request).starts_with("END"))
    return transient_problem(text_only_message);
  if (!needs_auth) return std::nullopt;
  if (target.address.is_unix_socket())
    return *needs_auth ? std::optional(ServiceProblem{auth_on_unix_socket_message}) : std::nullopt;
  const bool has_sasl_user = !options.sasl_user.empty();
  if (*needs_auth && !has_sasl_user) return ServiceProblem{reworded(auth_required_message)};
  if (!*needs_auth && has_sasl_user) return transient_problem(reworded(auth_not_supported_message));
  return std::nullopt;
} catch (const Failure& failure) {
  if (failure.kind != Failure::Kind::timeout || !speaks_text_protocol) throw;
  return transient_problem(text_only_message);
}

/// Tries other protocols to identify a server that closed the connection in response to `version`.
ServiceProblem diagnose_with_other_protocols(const ProbeTarget& target, bool was_reset) {
  if (const auto needs_auth = requires_auth(target)) {
    if (!*needs_auth) return transient_problem(reworded(binary_only_message));
    return transient_problem(fmt::format("it {}", target.address.is_unix_socket()
                                                      ? auth_on_unix_socket_message
                                                      : reworded(auth_required_message)));
  }
  if (speaks_tls(target)) return {reworded(tls_required_message)};
  if (!query(target, get_request).empty())
    return was_reset ? transient_problem(connection_reset_message) : possible_proxy_problem();
  return transient_problem(
      "it closes every connection without responding, like a tunnel whose server is down; check "
      "memcached and the tunnel's log");
}

/// Diagnoses a service that closed the connection without responding to `version`.
std::optional<ServiceProblem> diagnose_closed_connection(const ProbeTarget& target,
                                                         const ClientOptions& options,
                                                         bool was_reset) {
  if (options.protocol == Protocol::binary)
    return speaks_tls(target) ? std::optional(ServiceProblem{reworded(tls_required_message)})
                              : std::nullopt;

  // Some proxies forward only commands with a key, which are all that best-effort mode needs.
  if (options.best_effort && !query(target, get_request).empty()) return std::nullopt;

  const ServiceProblem problem = diagnose_with_other_protocols(target, was_reset);
  // If memcached has recovered in the meantime, the diagnosis above is wrong, so check again.
  const bool has_recovered = !query(target, padded_version_request).empty();
  return has_recovered ? std::nullopt : std::optional(problem);
}

/// Uses `stats` to tell memcached from a proxy, because both respond to `version`.
std::optional<ServiceProblem> detect_proxy_from_stats(const ProbeTarget& target,
                                                      const std::string& version) {
  const auto statistics = query_unless_reset(target, "stats\r\n");
  if (!statistics) return transient_problem(connection_reset_message);
  if (statistics->empty()) return possible_proxy_problem();

  const bool is_proxy =
      version.contains("mcrouter") || statistics->contains("STAT proxy_conn_requests ");
  return is_proxy ? std::optional(ServiceProblem{
                        fmt::format("{}; {}", unsuitable_proxy_message, best_effort_advice())})
                  : std::nullopt;
}

}  // namespace

std::optional<ServiceProblem> identify_service(const ServerAddress& server,
                                               const ClientOptions& options,
                                               std::chrono::milliseconds limit) {
  const ProbeTarget target(server, options, limit);
  try {
    const auto version_response = query_unless_reset(target, padded_version_request);
    const std::string response = version_response.value_or("");
    if (response == "ERROR\r\n" && !options.best_effort)
      return ServiceProblem{wrong_service_message};
    if (const char* const description = describe_wrong_service(response))
      return ServiceProblem{description};
    if (options.protocol == Protocol::binary) {
      if (auto problem = diagnose_for_binary_client(target, options, response.starts_with('V')))
        return problem;
    }
    if (response.empty())
      return diagnose_closed_connection(target, options, /*was_reset=*/!version_response);
    const bool must_not_be_proxy = !options.best_effort && response.starts_with('V');
    return must_not_be_proxy ? detect_proxy_from_stats(target, response) : std::nullopt;
  } catch (const Failure& failure) {
    // The probe's own failure serves as the diagnosis, unless it is a timeout. A timeout reveals
    // nothing, so the caller then throws its original error.
    if (failure.kind == Failure::Kind::misconfigured) return ServiceProblem{failure.what()};
    if (failure.kind != Failure::Kind::timeout) return transient_problem(failure.what());
  }
  return std::nullopt;
}

std::optional<ServiceProblem> explain_outage(const ServerAddress& server,
                                             const ClientOptions& options) {
  auto cause = identify_service(server, options, options.operation_timeout / 20);
  if (cause && !cause->is_transient) cause = transient_problem("it " + cause->text);
  return cause;
}

bool refuses_connections(const ServerAddress& server, std::chrono::milliseconds limit) noexcept {
  try {
    (void)RawSocket(server, std::nullopt, limit);  // Connects without sending anything.
    return false;
  } catch (const Failure& failure) {
    return failure.kind == Failure::Kind::not_listening;
  } catch (const std::exception&) {  // Out of memory.
    return false;
  }
}

/// The response to `config get cluster` is `CONFIG cluster 0 BYTES`, a version, and one line with
/// `HOST|IP|PORT` for each node. Ordinary nodes give the same response, so a configuration endpoint
/// can be recognized only by the ".cfg." in its host name.
std::optional<std::string> nodes_of_cluster(const ServerAddress& server,
                                            const ClientOptions& options) {
  if (server.is_unix_socket() || options.protocol == Protocol::binary) return std::nullopt;
  std::string response;
  try {
    const std::string canonical_host =
        resolve_cached(server.host, options.connect_timeout).canonical_name;
    if (!(server.host + ' ' + canonical_host).contains(".cfg.")) return std::nullopt;
    response =
        query(ProbeTarget(server, options, options.operation_timeout), "config get cluster\r\n");
  } catch (const Failure&) {  // The next regular request reports the failure.
  }
  if (!response.starts_with("CONFIG cluster ")) return std::nullopt;
  std::istringstream words(response.substr(response.find('\n') + 1));
  std::string nodes;
  std::size_t node_count = 0;
  for (std::string word; words >> word;) {
    const auto first_separator = word.find('|');
    const auto second_separator = word.find('|', first_separator + 1);
    // Skip the words that are not nodes, namely the version and END.
    if (first_separator == std::string::npos || second_separator == std::string::npos) continue;
    const std::string host = word.substr(0, first_separator);
    const std::string address =
        word.substr(first_separator + 1, second_separator - first_separator - 1);
    const std::string port = word.substr(second_separator + 1);
    if (node_count++ > 0) nodes += ',';
    nodes += fmt::format("{}:{}", host.empty() ? address : host, port);
  }
  return node_count > 1 ? std::optional(nodes) : std::nullopt;
}

}  // namespace memcachedlock::detail
