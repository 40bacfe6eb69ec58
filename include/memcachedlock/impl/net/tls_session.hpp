// The TLS of one connection. It works on memory, so it never waits and raises no SIGPIPE.
#pragma once

#include <chrono>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "memcachedlock/client_options.hpp"
#include "memcachedlock/servers.hpp"

struct ssl_st;

namespace memcachedlock::detail {

/// When the certificates of a connection end.
struct CertificateExpiry {
  std::optional<std::chrono::sys_seconds> server;
  std::optional<std::chrono::sys_seconds> client;
  std::map<std::string, std::chrono::sys_seconds> authorities;  ///< of both, by subject
};

/// Used by one thread at a time. All members throw Failure.
class TlsSession {
 public:
  /// `tls` must have a `server_name`: see tls_options_for().
  explicit TlsSession(const TlsOptions& tls);
  TlsSession(const TlsSession&) = delete;
  TlsSession& operator=(const TlsSession&) = delete;

  /// Takes bytes from the server, which may be none, and appends what they contain to `text`. Also
  /// carries out the handshake. Returns false if the server has ended the session.
  bool decrypt(std::string_view bytes, std::string& text);
  /// Must not be called before is_established().
  void encrypt(std::string_view text);
  /// Returns the bytes that must be sent to the server.
  [[nodiscard]] std::string take_output();

  [[nodiscard]] bool is_established() const noexcept { return is_established_; }
  [[nodiscard]] CertificateExpiry certificate_expiry() const;

 private:
  struct Free {
    void operator()(ssl_st* ssl) const noexcept;
  };
  [[noreturn]] void fail() const;

  const std::string name_;
  std::string refused_authority_;  // OpenSSL has its address
  std::unique_ptr<ssl_st, Free> ssl_;
  bool is_established_ = false;
};

/// Returns the settings for connections to this server, at whichever of its addresses. Nothing if
/// they are plain.
std::optional<TlsOptions> tls_options_for(const ServerAddress& server,
                                          const ClientOptions& options);

}  // namespace memcachedlock::detail
