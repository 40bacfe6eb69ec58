#include "error_codes.hpp"

#include <fmt/format.h>

#include <cerrno>

#include "../base/text.hpp"
#include "../net/descriptor.hpp"
#include "../net/probe.hpp"
#include "memcachedlock/detail/messages/wording.hpp"

namespace memcachedlock::detail {

namespace {

Failure auth_failure(const ClientOptions& options) {
  if (options.sasl_user.empty())
    return {Failure::Kind::misconfigured, reworded(auth_required_message)};
  if (options.sasl_password.empty())
    return {Failure::Kind::auth_failed,
            reworded("rejected the credentials: ClientOptions::sasl_password is empty")};
  return {Failure::Kind::auth_failed,
          reworded("rejected the credentials: check ClientOptions::sasl_user and "
                   "ClientOptions::sasl_password") +
              malformed_setting_hint("the user", options.sasl_user) +
              malformed_setting_hint("the password", options.sasl_password)};
}

}  // namespace

Failure failure_of(memcached_return_t code, int system_errno, const ClientOptions& options,
                   bool is_new_connection) {
  using Kind = Failure::Kind;
  constexpr const char* cannot_connect_message =
      "cannot connect; check the network, and that memcached is running at that address";
  const Kind kind_if_connection_closed =
      is_new_connection ? Kind::connection_rejected : Kind::disconnected;
  if (code == MEMCACHED_SERVER_ERROR && options.best_effort)
    return {Kind::node_failed, node_failed_message};
  // EINPROGRESS remains in errno when a nonblocking connect() fails asynchronously.
  if (system_errno == EINPROGRESS) return {Kind::disconnected, cannot_connect_message};
  if (system_errno != 0)
    return {system_errno == ECONNRESET || system_errno == EPIPE ? kind_if_connection_closed
                                                                : Kind::disconnected,
            explain_errno(system_errno)};
  const std::string what = memcached_strerror(nullptr, code);
  switch (code) {
    case MEMCACHED_ERROR:
      if (is_new_connection)
        return {kind_if_connection_closed,
                "it rejected a command; check its connection limit (-c)"};
      [[fallthrough]];
    case MEMCACHED_SERVER_ERROR:
    case MEMCACHED_SERVER_MEMORY_ALLOCATION_FAILURE:
      return {Kind::disconnected,
              fmt::format("it rejected a command ({}); give it more memory (-m)", what)};
    case MEMCACHED_SERVER_MARKED_DEAD:
    case MEMCACHED_SERVER_TEMPORARILY_DISABLED:  // an earlier step of this request failed
    case MEMCACHED_HOST_LOOKUP_FAILURE:
    case MEMCACHED_FAIL_UNIX_SOCKET:
      return {Kind::disconnected, cannot_connect_message};
    case MEMCACHED_UNKNOWN_READ_FAILURE:
      return {kind_if_connection_closed,
              "its response cannot be parsed; check memcached and the network"};
    case MEMCACHED_CONNECTION_FAILURE:
    case MEMCACHED_FAILURE:  // libmemcached 1.0.18, if the socket closes during a wait
    case MEMCACHED_ERRNO:
    case MEMCACHED_WRITE_FAILURE:
    case MEMCACHED_PARTIAL_READ:
      return {kind_if_connection_closed,
              is_new_connection ? cannot_connect_message : connection_closed_message};
    case MEMCACHED_AUTH_PROBLEM:
      return {Kind::misconfigured,
              "offers no SASL mechanism that this host can use: install the Cyrus SASL modules "
              "(libsasl2-modules) on this host, or change the server's mech_list"};
    case MEMCACHED_AUTH_FAILURE:
    case MEMCACHED_AUTH_CONTINUE:
      return auth_failure(options);
    default:
      return {Kind::bad_response, what + check_address_hint};
  }
}

}  // namespace memcachedlock::detail
