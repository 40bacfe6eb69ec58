// Keeps the exit handlers of OpenSSL and Cyrus SASL from freeing state that our threads still use.
// Those handlers can run while we still send requests, because background threads stop only in our
// own exit handler, and the destructors of static objects may release locks after that.
#pragma once

namespace memcachedlock::detail {

/// An instance must exist during every call that may reach OpenSSL. The first instance initializes
/// OpenSSL without its exit handler. If the application initialized OpenSSL earlier, that handler
/// is already registered, so this class delays OpenSSL's cleanup until all instances are destroyed.
class OpenSslExitGuard {
 public:
  OpenSslExitGuard() noexcept;
  ~OpenSslExitGuard();
  OpenSslExitGuard(const OpenSslExitGuard&) = delete;
  OpenSslExitGuard& operator=(const OpenSslExitGuard&) = delete;

  /// Returns false once OpenSSL's cleanup has begun, after which OpenSSL must not be called.
  [[nodiscard]] bool is_usable() const noexcept { return is_usable_; }
  /// Frees OpenSSL's state for the calling thread. Otherwise it would be freed at thread exit,
  /// which could race with OpenSSL's global cleanup.
  void free_thread_state() const noexcept;

 private:
  bool is_usable_;
};

/// An instance must exist during every SASL authentication. It keeps the SASL library usable until
/// the process ends. SASL's SCRAM mechanism uses OpenSSL and crashes once OpenSSL's cleanup has
/// begun, so exit() first waits for all instances to be destroyed.
class SaslExitGuard {
 public:
  /// Throws Failure if another thread is in exit(), or if OpenSSL has been shut down.
  SaslExitGuard();
  ~SaslExitGuard();
  SaslExitGuard(const SaslExitGuard&) = delete;
  SaslExitGuard& operator=(const SaslExitGuard&) = delete;

 private:
  const OpenSslExitGuard openssl_guard_;
};

}  // namespace memcachedlock::detail
