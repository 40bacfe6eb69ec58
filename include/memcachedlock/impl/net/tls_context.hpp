// OpenSSL's settings for one TlsOptions, which are read again when their files change.
#pragma once

#include <memory>
#include <string>

#include "../platform/fork_gate.hpp"
#include "exit_handlers.hpp"
#include "memcachedlock/client_options.hpp"

struct ssl_ctx_st;

namespace memcachedlock::detail {

/// Must live during each call of OpenSSL.
class OpenSslScope : private ForkBlocker, public OpenSslExitGuard {
 public:
  OpenSslScope() noexcept;
  /// Leaves no error behind, because the program may use OpenSSL in this thread too.
  ~OpenSslScope();
  OpenSslScope(const OpenSslScope&) = delete;
  OpenSslScope& operator=(const OpenSslScope&) = delete;

  /// Returns the reason of the first error in this thread.
  [[nodiscard]] static std::string reason();
};

/// Returns the context for new connections. While changed files can't be used, for example between
/// the renewals of a certificate and its key, returns the former one. Throws Failure.
std::shared_ptr<ssl_ctx_st> tls_context(const TlsOptions& tls, const OpenSslScope& in_openssl);

/// Returns the options with absolute paths, because the process may change its directory. Throws
/// InvalidOption if the options or their files can't be used.
TlsOptions validated_tls_options(TlsOptions tls);

}  // namespace memcachedlock::detail
