// Failed requests: one without the names of key and server, and one that several waiters share.
#pragma once

#include <chrono>
#include <stdexcept>
#include <string>
#include <string_view>

#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

/// A failed request. Its connection must not be used again, because a late reply may still come.
/// The text has the cause, and the advice that fits it.
struct Failure : std::runtime_error {
  enum class Kind {
    timeout,              // no answer within the limit
    disconnected,         // no connection, or closed
    unknown_host,         // the name has no address
    not_listening,        // no connection, because nothing listens at the address
    connection_rejected,  // a new connection was closed, or got an answer that can't be read
    bad_response,         // answered, but not as memcached should
    misconfigured,        // TLS or the login can't work as they are set up
    auth_failed           // the server has refused the login
  };
  Failure(Kind what_kind, const std::string& what) : std::runtime_error(what), kind(what_kind) {}
  Kind kind;
  bool is_first_request = false;  ///< of a timeout: the server may not have understood it
};

inline constexpr const char* connection_closed_message =
    "the connection was closed; check the network, and whether memcached was restarted";
/// Throws the timeout of a connection on which the server has answered before.
[[noreturn]] void raise_no_response(std::chrono::milliseconds limit);

/// A host name leads to a new server, while clients may still lock at the old one. Unlike a wrong
/// server list, that ends by itself, and concerns only the keys of that server.
class ServerReplaced final : public ServersDiffer {
 public:
  using ServersDiffer::ServersDiffer;
};

/// Whether the error is of this class, or of one that is derived from it.
template <class Kind>
[[nodiscard]] bool is_instance_of(const std::exception& error) noexcept {
  return dynamic_cast<const Kind*>(&error) != nullptr;
}

/// The end of an error's text, which names the key of the request. Empty without a key.
std::string key_context(std::string_view key);

/// The failure of one waiter's request, which the waiters behind it would meet too. An error
/// for each waiter is made from it.
struct SharedFailure {
  enum class Kind { unavailable, misconfigured, servers_differ, replaced };
  Kind kind = Kind::unavailable;
  bool names_key = false;  ///< whether the text ends with the key; `what` is without it
  std::string what;
  std::string server;
  std::string ours = {};    ///< of ServersDiffer
  std::string theirs = {};  ///< likewise

  /// `error` is an Unavailable, a ServerError or a ServersDiffer.
  [[nodiscard]] static SharedFailure of(const Error& error);
  [[nodiscard]] std::string message_for(const std::string& key) const;
  /// Throws the same error for `key`.
  [[noreturn]] void raise(const std::string& key) const;
};

/// Returns the text that the error of a shared request has for `key`.
std::string message_for(const std::string& key, const std::exception& error);

}  // namespace memcachedlock::detail
