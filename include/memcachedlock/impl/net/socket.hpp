// Direct connections for what libmemcached cannot do: TLS, listing keys, identifying a service, and
// detecting that a server has gone down.
#pragma once

#include <chrono>
#include <optional>
#include <string>
#include <string_view>

#include "../platform/clock.hpp"
#include "descriptor.hpp"
#include "memcachedlock/servers.hpp"
#include "tls_session.hpp"

namespace memcachedlock::detail {

/// memcached sends this response when it has reached its connection limit. It does so in plaintext
/// even on a TLS port, and without waiting for a request.
inline constexpr std::string_view connection_limit_response = "ERROR Too many open connections";
inline constexpr const char* connection_limit_message =
    "it has reached its connection limit; raise memcached's limit (-c), or lower "
    "ClientOptions::connections";
inline constexpr const char* wrong_service_message =
    "does not respond like memcached: check the address";

/// Firewalls drop connections that are idle for a few minutes, which a TCP keepalive prevents.
inline constexpr std::chrono::seconds idle_keepalive_time{30};

/// A byte stream, with or without TLS. Not thread-safe. All members throw Failure.
class RawSocket {
 public:
  enum class Handshake { now, later };
  /// Connects to the first of the host's addresses that accepts the connection. `tls` comes from
  /// tls_options_for(). `limit` covers the name lookup, all connection attempts and the handshake.
  RawSocket(const ServerAddress& server, const std::optional<TlsOptions>& tls,
            std::chrono::milliseconds limit, Handshake handshake = Handshake::now);
  /// May be called again after a timeout.
  void perform_handshake(Clock::time_point deadline);

  void send(std::string_view text, Clock::time_point deadline);
  /// Waits for the next bytes, and appends them to `text`. Returns false at the end of the stream.
  bool receive(std::string& text, Clock::time_point deadline);
  /// Like receive(), but does not block, so it may append nothing.
  bool receive_now(std::string& text);
  /// Whether the server has neither sent anything nor closed the connection. Does not wait.
  [[nodiscard]] bool is_open_and_idle() noexcept;
  /// Whether poll() reports `event` or an error. Does not wait.
  [[nodiscard]] bool has_event(short event) const;
  /// Whether the server's host has stopped acknowledging what we send.
  [[nodiscard]] bool is_unacknowledged() const noexcept;
  void set_keepalive(std::chrono::seconds idle_time) const noexcept;

  [[nodiscard]] int descriptor() const noexcept { return descriptor_.get(); }
  /// REQUIRES: the socket uses TLS.
  [[nodiscard]] const TlsSession& tls() const { return tls_.value(); }

 private:
  Descriptor descriptor_;
  std::optional<TlsSession> tls_;
  bool has_handshake_response_ = false;
};

/// Returns the first of the host's addresses that accepts a connection. If a fresh DNS response has
/// only one address, returns it without connecting. Uses cached addresses while DNS is slow or
/// down.
std::string reachable_address(const std::string& host, std::uint16_t port,
                              std::chrono::milliseconds limit);

}  // namespace memcachedlock::detail
