// Creates and caches the OpenSSL context for a TlsOptions, and reloads it when its files change.
#pragma once

#include <memory>
#include <string>

#include "../platform/fork_gate.hpp"
#include "exit_handlers.hpp"
#include "memcachedlock/client_options.hpp"

struct ssl_ctx_st;

namespace memcachedlock::detail {

/// An instance must exist during every OpenSSL call. It delays fork() and OpenSSL's cleanup.
class OpenSslScope : private ForkBlocker, public OpenSslExitGuard {
 public:
  OpenSslScope() noexcept;
  /// Clears OpenSSL's error queue, because the application may use OpenSSL on this thread too.
  ~OpenSslScope();
  OpenSslScope(const OpenSslScope&) = delete;
  OpenSslScope& operator=(const OpenSslScope&) = delete;

  /// Describes the oldest error in this thread's OpenSSL error queue.
  [[nodiscard]] static std::string reason();
};

/// Returns the context for new connections. If the TLS files have changed but cannot be loaded,
/// returns the previous context. This happens, for example, when a certificate has been replaced
/// but its key has not. Throws Failure.
std::shared_ptr<ssl_ctx_st> tls_context(const TlsOptions& tls, const OpenSslScope& openssl_scope);

/// Returns the options with absolute paths, because the process may change its working directory.
/// Throws InvalidOption if the options or their files are unusable, or if BoringSSL replaces
/// OpenSSL.
TlsOptions validated_tls_options(TlsOptions tls);

}  // namespace memcachedlock::detail
