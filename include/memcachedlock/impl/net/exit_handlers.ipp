#include "exit_handlers.hpp"

#include <dlfcn.h>
#include <openssl/crypto.h>
#include <openssl/ssl.h>
#include <pthread.h>

#include <array>
#include <atomic>
#include <chrono>
#include <cstdlib>
#include <thread>

#include "../base/failure.hpp"
#include "../platform/fork_gate.hpp"
#include "descriptor.hpp"

namespace memcachedlock::detail {

namespace {

std::atomic<int> openssl_users{0};
std::atomic<int> active_logins{0};
std::atomic<bool> is_process_exiting{false};
thread_local bool is_this_thread_exiting = false;

void await_zero(const std::atomic<int>& count) {
  while (count > 0) std::this_thread::sleep_for(std::chrono::milliseconds(1));
}

/// Registers an exit handler that waits for authentications in progress. OpenSSL must already be
/// initialized, because exit handlers run in reverse order and OpenSSL's must run after ours.
void end_logins_at_exit() {
  pthread_atfork(nullptr, nullptr, [] {
    active_logins = 0;
    is_process_exiting = is_this_thread_exiting;
  });
  std::atexit([] {
    is_process_exiting = is_this_thread_exiting = true;
    await_zero(active_logins);
  });
}

/// Takes an extra reference on SASL, whose initialization is reference-counted, so that
/// libmemcached's exit handler does not shut it down. dlsym() spares applications from linking
/// SASL.
void add_sasl_user() {
  using Init = int (*)(const void* callbacks);
  if (const auto init = reinterpret_cast<Init>(dlsym(RTLD_DEFAULT, "sasl_client_init")))
    init(nullptr);
}

/// Throws a timeout, because any other kind of Failure would trigger a diagnostic probe of the
/// server and delay the exit.
[[noreturn]] void refuse_login() {
  throw Failure(Failure::Kind::timeout,
                "cannot authenticate while the process is exiting; stop the thread earlier");
}

}  // namespace

OpenSslExitGuard::OpenSslExitGuard() noexcept {
  static std::atomic<bool> is_registered{false};
  ++openssl_users;
  is_usable_ = OPENSSL_init_ssl(OPENSSL_INIT_NO_ATEXIT, nullptr) == 1;
  if (!is_usable_ || is_registered.exchange(true)) return;
  pthread_atfork(nullptr, nullptr, [] { openssl_users = 0; });
#if OPENSSL_VERSION_NUMBER < 0x40000000L  // OpenSSL 4 has no exit handler.
  // OpenSSL calls this handler after it starts rejecting new users and before it frees anything.
  OPENSSL_atexit([] { await_zero(openssl_users); });
#endif
}

OpenSslExitGuard::~OpenSslExitGuard() { --openssl_users; }

void OpenSslExitGuard::require() const {
  if (!is_usable_)
    throw Failure(Failure::Kind::disconnected,
                  "OpenSSL has been shut down; stop the thread earlier");
}

void OpenSslExitGuard::forget_this_thread() const noexcept {
  const ForkBlocker fork_blocker;
  if (is_usable_) OPENSSL_thread_stop();
}

SaslExitGuard::SaslExitGuard() {
  if (!openssl_.is_usable()) refuse_login();
  // Check that descriptors are available first. Without them, SASL's initialization finds no
  // mechanisms, and it never searches again.
  if (static std::atomic<bool> has_checked_descriptors{false}; !has_checked_descriptors) {
    const std::array reserved{Descriptor::placeholder(), Descriptor::placeholder(),
                              Descriptor::placeholder()};
    has_checked_descriptors = true;
  }
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  pthread_once(&once, [] {
    end_logins_at_exit();
    add_sasl_user();
  });
  ++active_logins;
  // Check OpenSSL again, because its cleanup may have begun before our exit handler was registered.
  if ((!is_process_exiting || is_this_thread_exiting) && OpenSslExitGuard().is_usable()) return;
  --active_logins;
  refuse_login();
}

SaslExitGuard::~SaslExitGuard() { --active_logins; }

}  // namespace memcachedlock::detail
