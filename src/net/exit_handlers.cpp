#include "exit_handlers.hpp"

#include <dlfcn.h>
#include <openssl/crypto.h>
#include <openssl/ssl.h>
#include <pthread.h>

#include <atomic>
#include <chrono>
#include <thread>

#include "../base/failure.hpp"

namespace memcachedlock::detail {

namespace {

std::atomic<int> openssl_users{0};

/// OpenSSL calls this when it refuses new users, and before it frees anything.
void await_openssl_users() {
  while (openssl_users > 0) std::this_thread::sleep_for(std::chrono::milliseconds(1));
}

}  // namespace

KeepOpenSsl::KeepOpenSsl() noexcept {
  static std::atomic<bool> is_registered{false};
  ++openssl_users;
  is_usable_ = OPENSSL_init_ssl(OPENSSL_INIT_NO_ATEXIT, nullptr) == 1;
  if (!is_usable_ || is_registered.exchange(true)) return;
  pthread_atfork(nullptr, nullptr, [] { openssl_users = 0; });
  OPENSSL_atexit(await_openssl_users);
}

KeepOpenSsl::~KeepOpenSsl() { --openssl_users; }

void KeepOpenSsl::require() const {
  if (!is_usable_) throw Failure(Failure::Kind::disconnected, "OpenSSL has been shut down");
}

/// SASL counts its users, and the exit handler of libmemcached ends only one of them. The function
/// is looked up, so that programs need not link SASL.
void keep_sasl() noexcept {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  pthread_once(&once, [] {
    using Init = int (*)(const void* callbacks);
    if (const auto init = reinterpret_cast<Init>(dlsym(RTLD_DEFAULT, "sasl_client_init")))
      init(nullptr);
  });
}

}  // namespace memcachedlock::detail
