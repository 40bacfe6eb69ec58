#include "thread_identity.hpp"

#include <pthread.h>

#include <array>
#include <atomic>
#include <system_error>

namespace memcachedlock::detail {

namespace {

using Token = std::shared_ptr<const void>;

struct ThreadData {
  Token token = std::make_shared<const char>();
  std::shared_ptr<const void> hold_counter = std::make_shared<const char>();
  std::array<ThreadObjects, 2> objects;  // Indexed by ThreadObjectKind.
};

// The pthread key plus one, or 0 until the key is created. A function-local static would not work,
// because a child forked during its initialization would block on its guard forever.
constinit std::atomic<unsigned> created_key{0};

void check(int error) {
  if (error != 0) throw std::system_error(error, std::generic_category(), "thread-specific data");
}

pthread_key_t key() {
  unsigned known = created_key.load();
  if (known != 0) return known - 1;
  pthread_key_t fresh{};
  // This destructor runs after the destructors of the thread's thread_local objects.
  check(pthread_key_create(&fresh, [](void* data) { delete static_cast<ThreadData*>(data); }));
  if (created_key.compare_exchange_strong(known, fresh + 1)) return fresh;
  pthread_key_delete(fresh);
  return known - 1;
}

ThreadData* known_thread_data() noexcept {
  const unsigned known = created_key.load();
  return known != 0 ? static_cast<ThreadData*>(pthread_getspecific(known - 1)) : nullptr;
}

ThreadData& this_thread_data() {
  if (ThreadData* const known = known_thread_data()) return *known;
  auto data = std::make_unique<ThreadData>();
  check(pthread_setspecific(key(), data.get()));
  return *data.release();
}

}  // namespace

Token existing_thread_token() noexcept {
  const ThreadData* const data = known_thread_data();
  return data != nullptr ? data->token : nullptr;
}

Token this_thread_token() { return this_thread_data().token; }

std::shared_ptr<const void> this_thread_hold_counter() { return this_thread_data().hold_counter; }

ThreadObjects* objects_of_this_thread(ThreadObjectKind kind) noexcept {
  ThreadData* const data = known_thread_data();
  return data != nullptr ? &data->objects[static_cast<std::size_t>(kind)] : nullptr;
}

}  // namespace memcachedlock::detail
