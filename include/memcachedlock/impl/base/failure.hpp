// Internal error types: Failure, which does not name a key or server yet, and SharedFailure, which
// several waiters share.
#pragma once

#include <chrono>
#include <exception>
#include <set>
#include <stdexcept>
#include <string>
#include <string_view>

#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

/// A failed request. The connection must not be reused, because a late response may still arrive.
/// The message contains the cause and advice on how to fix it.
struct Failure : std::runtime_error {
  enum class Kind {
    timeout,              // No response arrived in time.
    disconnected,         // The connection failed or was closed.
    unknown_host,         // The host name does not resolve.
    not_listening,        // Nothing is listening at the address.
    connection_rejected,  // A new connection was closed or got an unparsable response.
    bad_response,         // The response is not what memcached should send.
    misconfigured,        // TLS or authentication cannot work as configured.
    node_failed,          // A proxy cannot reach the node that stores one of the request's keys.
    auth_failed,          // The server rejected the credentials.
    process_exiting       // A new connection cannot authenticate, but the open ones still work.
  };
  enum class Phase {
    connect,    // The connection was still being set up, so no item was read or written.
    handshake,  // Like `connect`, but the server had accepted the connection, and TLS was not
                // ready.
    request     // The server may have received a command for an item.
  };
  Failure(Kind failure_kind, const std::string& what)
      : std::runtime_error(what), kind(failure_kind) {}
  Kind kind;
  Phase phase = Phase::connect;  ///< Server sets `request`, which net/ cannot know.
  /// Whether the first request on a connection timed out, which may mean that the server speaks
  /// another protocol.
  bool did_first_request_time_out = false;
  /// Whether the TLS session has outlasted this timeout, which implies that the host is reachable.
  bool was_session_kept = false;
  /// Whether the request also read deleted keys that the caller did not ask for.
  bool involves_deleted_keys = false;
};

inline constexpr const char* connection_closed_message =
    "the connection was closed; check the network, and whether memcached was restarted";
/// Throws a Failure of kind `timeout`. Use it only if the server has responded on this connection
/// before, because the message does not suggest checking the address.
[[noreturn]] void throw_no_response(std::chrono::milliseconds limit);

/// Thrown when a host name now resolves to a new server, while other clients may still be locking
/// on the old one. Unlike mismatched server lists, this condition is temporary and affects only the
/// keys on that server.
class ServerReplaced final : public ServersDiffer {
 public:
  using ServersDiffer::ServersDiffer;
};

/// Thrown when a request times out, with the details that the restart watch needs.
class RequestTimeout : public Unavailable {
 public:
  explicit RequestTimeout(const Unavailable& error) : Unavailable(error) {}
  bool is_connect_timeout = false;  ///< See RetryDecision.
  bool was_session_kept = false;    ///< See Failure.
};

/// Thrown if a request fails before it gets a connection. The cause is specific to the sending
/// thread (its timeout or its circuit breaker check), so other threads whose requests were in the
/// same batch may retry.
class NotSent final : public RequestTimeout {
 public:
  explicit NotSent(const Unavailable& cause) : RequestTimeout(cause) { is_connect_timeout = true; }
};

/// Thrown when a proxy cannot reach the node that stores one of the request's keys. The proxy and
/// its other nodes are still usable.
class NodeUnavailable final : public Unavailable {
 public:
  explicit NodeUnavailable(const Unavailable& error) : Unavailable(error) {}
};
inline constexpr const char* node_failed_message =
    "it responded with SERVER_ERROR; if it is a proxy, check the nodes behind it, and that it "
    "has a route for the key prefix of the locks";

/// Returns whether `error` is a `Kind` or is derived from it.
template <class Kind>
[[nodiscard]] bool is_instance_of(const std::exception& error) noexcept {
  return dynamic_cast<const Kind*>(&error) != nullptr;
}

/// Returns the suffix that names the key in an error message, or "" if `key` is empty.
std::string key_suffix_for_message(std::string_view key);
/// Returns the suffix that names the scope in an error or a warning, or "" if `scope` is empty.
std::string scope_suffix(std::string_view scope);
/// Appends the scope_suffix() to an Unavailable or a ServerError. These errors come from code that
/// serves all scopes, so call this once, where the error leaves an acquire or an extension. Other
/// errors are left unchanged.
///
/// REQUIRES: no other thread refers to `error` (see copy_current_error()).
void add_scope_to_server_failure(Error& error, std::string_view scope);

/// An error that one waiter got from a server, stored so that the waiters queued behind it can fail
/// in the same way. Each of them throws its own exception, which names its own key.
struct SharedFailure {
  enum class Kind { unavailable, misconfigured, servers_differ, replaced };
  Kind kind = Kind::unavailable;
  /// Whether the original message ended with ` (key "...")`. That suffix is stripped from `what`,
  /// so that each waiter can append its own key.
  bool had_key_suffix = false;
  std::string what;  ///< The message without the library's prefix.
  std::string server;
  std::string ours = {};    ///< ServersDiffer::ours()
  std::string theirs = {};  ///< ServersDiffer::theirs()

  /// `error` is an Unavailable, a ServerError or a ServersDiffer.
  [[nodiscard]] static SharedFailure of(const Error& error);
  [[nodiscard]] std::string message_for(const std::string& key) const;
  /// Throws the same error for `key`.
  [[noreturn]] void throw_error(const std::string& key) const;
};

/// Copies the exception that is being handled for another thread. An Error is copied deeply,
/// because its copy constructor would share the message. The copy has one of the types of
/// SharedFailure, unless it is a NotSent or a NodeUnavailable. Other exceptions are returned as
/// they are.
[[nodiscard]] std::exception_ptr copy_current_error() noexcept;

/// Returns the failure of a majority lock, which has the type and the server of `cause`.
[[nodiscard]] SharedFailure lost_quorum(const std::set<std::string>& failed_servers,
                                        const Error& cause);

/// Returns the message of `error` with `key` in place of the key that it names. Use it when one
/// failed request served several keys.
std::string message_for(const std::string& key, const std::exception& error);

}  // namespace memcachedlock::detail
