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
#include "../platform/pinned_module.hpp"
#include "descriptor.hpp"

namespace memcachedlock::detail {

namespace {

std::atomic<int> openssl_guard_count{0};
std::atomic<int> authentications_in_progress{0};
std::atomic<bool> is_process_exiting{false};
thread_local bool is_this_thread_exiting = false;
decltype(&OPENSSL_init_crypto) init_system_openssl = nullptr;

void wait_until_zero(const std::atomic<int>& count) {
  while (count > 0) std::this_thread::sleep_for(std::chrono::milliseconds(1));
}

/// Registers an exit handler that waits for authentications in progress. OpenSSL must already be
/// initialized, because exit handlers run in reverse order and OpenSSL's must run after ours.
void register_sasl_exit_handler() {
  pthread_atfork(nullptr, nullptr, [] {
    authentications_in_progress = 0;
    is_process_exiting = is_this_thread_exiting;
  });
  std::atexit([] {
    is_process_exiting = is_this_thread_exiting = true;
    wait_until_zero(authentications_in_progress);
  });
}

/// Initializes the SASL library one extra time. SASL counts its initializations, so the extra one
/// keeps libmemcached's exit handler from shutting SASL down. sasl_client_init() is found with
/// dlsym() so that applications need not link against SASL.
void keep_sasl_initialized() {
  using SaslClientInit = int (*)(const void* callbacks);
  if (const auto sasl_init =
          reinterpret_cast<SaslClientInit>(dlsym(RTLD_DEFAULT, "sasl_client_init")))
    sasl_init(nullptr);
}

/// SASL's plugins load and use the system's OpenSSL, even if the application has its own copy.
void find_system_openssl() {
  if (void* const library = dlopen("libcrypto.so.3", RTLD_LAZY | RTLD_NOLOAD))
    init_system_openssl =
        reinterpret_cast<decltype(init_system_openssl)>(dlsym(library, "OPENSSL_init_crypto"));
}

/// Initializes that copy without its exit handler. Returns false if it has been shut down, because
/// another library had initialized it earlier.
bool is_system_openssl_usable() {
  return init_system_openssl == nullptr ||
         init_system_openssl(OPENSSL_INIT_NO_ATEXIT, nullptr) == 1;
}

[[noreturn]] void throw_process_exiting() {
  throw Failure(Failure::Kind::process_exiting,
                "cannot authenticate while the process is exiting; stop the thread earlier");
}

}  // namespace

OpenSslExitGuard::OpenSslExitGuard() noexcept {
  static std::atomic<bool> are_handlers_registered{false};
  ++openssl_guard_count;
  is_usable_ = OPENSSL_init_ssl(OPENSSL_INIT_NO_ATEXIT, nullptr) == 1;
  if (!is_usable_ || are_handlers_registered.exchange(true)) return;
  pthread_atfork(nullptr, nullptr, [] { openssl_guard_count = 0; });
#if OPENSSL_VERSION_NUMBER < 0x40000000L  // OpenSSL 4 has no exit handler.
  pin_this_module();
  // OpenSSL calls this handler during its cleanup, when OPENSSL_init_ssl() already fails but
  // nothing has been freed yet.
  OPENSSL_atexit([] { wait_until_zero(openssl_guard_count); });
#endif
}

OpenSslExitGuard::~OpenSslExitGuard() { --openssl_guard_count; }

void OpenSslExitGuard::free_thread_state() const noexcept {
  const ForkBlocker fork_blocker;
  if (is_usable_) OPENSSL_thread_stop();
}

SaslExitGuard::SaslExitGuard() {
  if (!openssl_guard_.is_usable()) throw_process_exiting();
  // Check that file descriptors are available before SASL is initialized. Without them, SASL cannot
  // load its authentication plugins, and it never tries again.
  if (static std::atomic<bool> has_checked_descriptors{false}; !has_checked_descriptors) {
    const std::array test_descriptors{Descriptor::placeholder(), Descriptor::placeholder(),
                                      Descriptor::placeholder()};
    has_checked_descriptors = true;
  }
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  pthread_once(&once, [] {
    keep_sasl_initialized();
    find_system_openssl();
    register_sasl_exit_handler();
  });
  ++authentications_in_progress;
  // Check OpenSSL again, because its cleanup may have begun before our exit handler was registered.
  if ((!is_process_exiting || is_this_thread_exiting) && OpenSslExitGuard().is_usable() &&
      is_system_openssl_usable())
    return;
  --authentications_in_progress;
  throw_process_exiting();
}

SaslExitGuard::~SaslExitGuard() { --authentications_in_progress; }

}  // namespace memcachedlock::detail
