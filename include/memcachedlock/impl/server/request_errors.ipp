#include "request_errors.hpp"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <cerrno>

#include "../base/text.hpp"
#include "../net/descriptor.hpp"
#include "../net/resolver.hpp"
#include "../platform/scheduler.hpp"
#include "request_scopes.hpp"

namespace memcachedlock::detail {

namespace {

/// Debian maps a host's own name to 127.0.1.1, so a name that works on all other hosts can miss the
/// server on its own host.
std::string resolved_address_hint(const ServerAddress& server, std::string_view cause = {}) {
  const auto addresses = last_addresses(server);
  if (addresses.empty()) return {};
  const bool is_surprising = cause == explain_errno(ECONNREFUSED) && server.host != "localhost" &&
                             resolves_to_loopback(server);
  return fmt::format("; {} resolves to {}{}", server.host, fmt::join(addresses, " and "),
                     is_surprising ? ", which is a loopback address, so correct /etc/hosts if "
                                     "memcached listens on another address of this host"
                                   : "");
}

}  // namespace

std::optional<ServiceProblem> RequestErrors::diagnose(const Failure& failure,
                                                      bool has_responded_before) const {
  using Kind = Failure::Kind;
  const bool is_cause_obvious =
      failure.kind == Kind::not_listening || failure.kind == Kind::misconfigured ||
      failure.kind == Kind::auth_failed || failure.kind == Kind::process_exiting;
  const bool is_recovery_probe =
      CallerScope::current() == CallerKind::probe && failure.kind != Kind::timeout;
  if (is_cause_obvious || (Scheduler::is_background() && !is_recovery_probe)) return std::nullopt;

  if (failure.kind == Kind::timeout) {
    // A timeout on a connection's first request may mean that the server speaks another protocol
    // and is waiting for more input. Testing for that takes time, so skip the test inside a
    // FailFastScope, where other requests may be queued behind this one.
    const bool may_check_for_wrong_protocol =
        failure.did_first_request_time_out && !has_responded_before && !FailFastScope::is_active();
    return may_check_for_wrong_protocol ? explain_outage(address_, options_) : std::nullopt;
  }
  if (failure.kind == Kind::bad_response || !has_responded_before)
    return identify_service(address_, options_, options_.operation_timeout);
  return failure.kind == Kind::connection_rejected ? explain_outage(address_, options_)
                                                   : std::nullopt;
}

void RequestErrors::throw_error(const Failure& failure, const std::optional<ServiceProblem>& cause,
                                std::string_view key) const {
  const auto server_error = [&](std::string_view text) {
    return ServerError(fmt::format("{} {}{}{}", server_name_, text, resolved_address_hint(address_),
                                   key_suffix_for_message(key)),
                       std::string(key), server_name_);
  };
  if (failure.kind == Failure::Kind::misconfigured || failure.kind == Failure::Kind::auth_failed)
    throw server_error(failure.what());
  if (cause) {
    if (cause->is_transient) throw unavailable(cause->text, key);
    throw server_error(cause->text);
  }
  if (failure.kind == Failure::Kind::bad_response)
    throw server_error(fmt::format("does not respond like memcached: {}", failure.what()));
  throw unavailable(failure.what(), key);
}

Unavailable RequestErrors::unavailable(std::string_view cause, std::string_view key) const {
  // Point out likely typos in a Unix socket path here. The server list parser cannot reject them,
  // because a path may contain any character.
  const std::string hint = address_.is_unix_socket() && address_.host.ends_with(":0")
                               ? "; a Unix socket has no port, so remove \":0\""
                               : malformed_setting_hint("its path", address_.host);
  // await_quorum.sh recognizes temporary errors by this phrase.
  // The constructor is explicit. NOLINTNEXTLINE(modernize-return-braced-init-list)
  return Unavailable(
      fmt::format("{} is unavailable: {}{}{}{}", server_name_, cause, hint,
                  resolved_address_hint(address_, cause), key_suffix_for_message(key)),
      std::string(key), server_name_);
}

void RequestErrors::throw_no_connection(std::string_view key, std::chrono::milliseconds waited,
                                        const PoolShortage& shortage,
                                        bool is_foreground_pool) const {
  using Kind = PoolShortage::Kind;
  if (shortage.kind == Kind::connect_failed) {
    throw unavailable(fmt::format("the open connections were busy for {} ms, and a new one has "
                                  "failed: {}",
                                  waited.count(), shortage.connect_error),
                      key);
  }
  if (shortage.kind == Kind::handshake_pending) {
    throw unavailable(
        fmt::format("no response to the {} on another connection within {} ms; check whether "
                    "memcached is hung or overloaded",
                    options_.tls ? "TLS handshake" : "authentication request", waited.count()),
        key);
  }
  if (shortage.kind == Kind::not_grown || !is_foreground_pool) {
    throw unavailable(fmt::format("no response within {} ms to earlier commands; check the "
                                  "network, and whether memcached is hung or overloaded",
                                  waited.count()),
                      key);
  }
  throw Unavailable(
      fmt::format("{}: all {} connections were in use for {} ms; find out why the server is "
                  "slow, or raise ClientOptions::connections{}",
                  server_name_, options_.connections, waited.count(), key_suffix_for_message(key)),
      std::string(key), server_name_);
}

}  // namespace memcachedlock::detail
