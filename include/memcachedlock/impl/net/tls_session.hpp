// The TLS state of one connection. It uses memory buffers, so it never blocks or raises SIGPIPE.
//
// If `ca_file` contains both a root and an intermediate certificate authority, the chain is
// verified up to the root.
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

/// The expiration times of a connection's certificates.
struct CertificateExpiry {
  std::optional<std::chrono::sys_seconds> server;
  std::optional<std::chrono::sys_seconds> client;
  /// The CA certificates of both chains, by subject.
  std::map<std::string, std::chrono::sys_seconds> authorities;
};

/// Encrypts and decrypts the bytes of one client connection, while the caller does the socket I/O.
/// Not thread-safe. All members throw Failure.
class TlsSession {
 public:
  /// `tls` must have a `server_name`: see tls_options_for().
  explicit TlsSession(const TlsOptions& tls);
  TlsSession(const TlsSession&) = delete;
  TlsSession& operator=(const TlsSession&) = delete;

  /// Processes `bytes` from the server, which may be empty, and appends the plaintext to `text`.
  /// Also advances the handshake. Returns false if the server has closed the session.
  bool decrypt(std::string_view bytes, std::string& text);
  /// Must not be called before is_established().
  void encrypt(std::string_view text);
  /// Returns the bytes that must be sent to the server.
  [[nodiscard]] std::string take_output();

  [[nodiscard]] bool is_established() const noexcept { return is_established_; }
  /// Whether a new session would use the same certificates and key.
  [[nodiscard]] bool has_current_files(const TlsOptions& tls) const;
  [[nodiscard]] CertificateExpiry certificate_expiry() const;

 private:
  struct FreeSsl {
    void operator()(ssl_st* ssl) const noexcept;
  };
  [[noreturn]] void throw_tls_failure() const;

  const std::string server_name_;
  // The subject of the CA that failed verification. `ssl_` holds a pointer to this member.
  std::string rejected_ca_subject_;
  std::unique_ptr<ssl_st, FreeSsl> ssl_;
  bool is_established_ = false;
};

/// Returns the TLS options for this server, with `server_name` defaulting to its host. They apply
/// to all of its addresses. Returns nullopt if connections to the server are unencrypted.
std::optional<TlsOptions> tls_options_for(const ServerAddress& server,
                                          const ClientOptions& options);

}  // namespace memcachedlock::detail
