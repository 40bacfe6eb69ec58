#include "thread_identity.hpp"

#include <pthread.h>

#include <atomic>
#include <system_error>

namespace memcachedlock::detail {

namespace {

using Life = std::shared_ptr<const void>;

// The key plus one; 0 until a thread needs it. Not a static variable of a function, because a child
// that is forked while another thread initializes that would wait for ever.
constinit std::atomic<unsigned> key_made{0};

void check(int error) {
  if (error != 0) throw std::system_error(error, std::generic_category(), "thread-specific data");
}

pthread_key_t key() {
  unsigned known = key_made.load();
  if (known != 0) return known - 1;
  pthread_key_t fresh{};
  // POSIX threads call this after the destructors of thread_local objects.
  check(pthread_key_create(&fresh, [](void* life) { delete static_cast<Life*>(life); }));
  if (key_made.compare_exchange_strong(known, fresh + 1)) return fresh;
  pthread_key_delete(fresh);
  return known - 1;
}

}  // namespace

Life known_thread_life() noexcept {
  const unsigned known = key_made.load();
  const auto* const life =
      known != 0 ? static_cast<const Life*>(pthread_getspecific(known - 1)) : nullptr;
  return life != nullptr ? *life : nullptr;
}

Life this_thread_life() {
  if (auto known = known_thread_life()) return known;
  auto life = std::make_unique<Life>(std::make_shared<const char>());
  check(pthread_setspecific(key(), life.get()));
  return *life.release();
}

}  // namespace memcachedlock::detail
