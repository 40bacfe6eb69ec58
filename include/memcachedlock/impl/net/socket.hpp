// Connections for what libmemcached can't do: speak TLS, list keys, find out
// what answers, and notice that a server has gone.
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

/// What memcached writes at its limit of connections, before any request and without TLS.
inline constexpr std::string_view connection_limit_response = "ERROR Too many open connections";
inline constexpr const char* connection_limit_message =
    "it has reached its connection limit; raise memcached's limit (-c), or lower "
    "ClientOptions::connections";

/// A stream of bytes, with or without TLS. Used by one thread at a time. All members throw Failure.
class RawSocket {
 public:
  /// Connects to the first address of the host that accepts. `tls` is from tls_options_for().
  /// `limit` is for the look-up, all tries and the handshake together.
  RawSocket(const ServerAddress& server, const std::optional<TlsOptions>& tls,
            std::chrono::milliseconds limit);

  void send(std::string_view text, Clock::time_point deadline);
  /// Waits for the next bytes, and appends them to `text`. Returns false at the end of the stream.
  bool receive(std::string& text, Clock::time_point deadline);
  /// The same, but appends nothing if nothing has come.
  bool receive_now(std::string& text);
  /// Whether the server has neither sent anything nor closed the connection. Does not wait.
  [[nodiscard]] bool is_quiet() noexcept;

  [[nodiscard]] int descriptor() const noexcept { return descriptor_.get(); }
  [[nodiscard]] CertificateExpiry certificate_expiry() const {
    return tls_ ? tls_->certificate_expiry() : CertificateExpiry{};
  }

 private:
  void perform_handshake(Clock::time_point deadline);

  Descriptor descriptor_;
  std::optional<TlsSession> tls_;
};

/// Returns the first of the host's addresses that accepts a connection. A single address that DNS
/// has just given is not tried. While DNS is slow or fails, the addresses of its last answer serve.
std::string reachable_address(const std::string& host, std::uint16_t port,
                              std::chrono::milliseconds limit);

}  // namespace memcachedlock::detail
