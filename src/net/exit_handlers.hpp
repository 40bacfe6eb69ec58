// Keeps the exit handlers of OpenSSL and Cyrus SASL from freeing what a thread of ours still uses.
// Background threads run until our own handler, and static objects release their locks even later.
#pragma once

namespace memcachedlock::detail {

/// Must live during each call that may reach OpenSSL. The first object starts OpenSSL without its
/// exit handler. If the program has started OpenSSL before, its clean-up waits for all objects.
class KeepOpenSsl {
 public:
  KeepOpenSsl() noexcept;
  ~KeepOpenSsl();
  KeepOpenSsl(const KeepOpenSsl&) = delete;
  KeepOpenSsl& operator=(const KeepOpenSsl&) = delete;

  /// False once the clean-up has begun. No call is allowed then.
  [[nodiscard]] bool is_usable() const noexcept { return is_usable_; }
  /// Throws Failure unless is_usable().
  void require() const;

 private:
  bool is_usable_;
};

/// Keeps SASL usable until the process has ended. Must be called before each login.
void keep_sasl() noexcept;

}  // namespace memcachedlock::detail
