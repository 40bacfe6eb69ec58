// Keeps the exit handlers of OpenSSL and Cyrus SASL from freeing what a thread of ours still uses.
// Background threads run until our own handler, and static objects release their locks even later.
#pragma once

namespace memcachedlock::detail {

/// Must live during each call that may reach OpenSSL. The first object starts OpenSSL without its
/// exit handler. If the program has started OpenSSL before, its clean-up waits for all objects.
class OpenSslExitGuard {
 public:
  OpenSslExitGuard() noexcept;
  ~OpenSslExitGuard();
  OpenSslExitGuard(const OpenSslExitGuard&) = delete;
  OpenSslExitGuard& operator=(const OpenSslExitGuard&) = delete;

  /// False once the clean-up has begun. No call is allowed then.
  [[nodiscard]] bool is_usable() const noexcept { return is_usable_; }
  /// Throws Failure unless is_usable().
  void require() const;
  /// Frees what OpenSSL keeps for the calling thread. The thread's end would do so otherwise,
  /// perhaps during the clean-up.
  void forget_this_thread() const noexcept;

 private:
  bool is_usable_;
};

/// Must live during each login, and keeps SASL usable until the process has ended. SCRAM crashes
/// once OpenSSL has begun its clean-up, so exit() waits for all objects before that.
class SaslExitGuard {
 public:
  /// Throws Failure if another thread is in exit(), or if OpenSSL has been shut down.
  SaslExitGuard();
  ~SaslExitGuard();
  SaslExitGuard(const SaslExitGuard&) = delete;
  SaslExitGuard& operator=(const SaslExitGuard&) = delete;

 private:
  const OpenSslExitGuard openssl_;
};

}  // namespace memcachedlock::detail
