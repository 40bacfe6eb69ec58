#include "thread_identity.hpp"

#include <pthread.h>

#include <array>
#include <atomic>
#include <system_error>

#include "pinned_module.hpp"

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
constinit std::atomic<unsigned> thread_data_key_plus_one{0};

void throw_if_pthread_error(int error) {
  if (error != 0) throw std::system_error(error, std::generic_category(), "thread-specific data");
}

pthread_key_t thread_data_key() {
  unsigned key_plus_one = thread_data_key_plus_one.load();
  if (key_plus_one != 0) return key_plus_one - 1;
  pin_this_module();
  pthread_key_t new_key{};
  // This relies on glibc running the key's destructor after those of the thread's thread_local
  // objects, which may still use locks.
  throw_if_pthread_error(
      pthread_key_create(&new_key, [](void* data) { delete static_cast<ThreadData*>(data); }));
  if (thread_data_key_plus_one.compare_exchange_strong(key_plus_one, new_key + 1)) return new_key;
  pthread_key_delete(new_key);
  return key_plus_one - 1;
}

ThreadData* existing_thread_data() noexcept {
  const unsigned key_plus_one = thread_data_key_plus_one.load();
  return key_plus_one != 0 ? static_cast<ThreadData*>(pthread_getspecific(key_plus_one - 1))
                           : nullptr;
}

ThreadData& this_thread_data() {
  if (ThreadData* const existing_data = existing_thread_data()) return *existing_data;
  auto data = std::make_unique<ThreadData>();
  throw_if_pthread_error(pthread_setspecific(thread_data_key(), data.get()));
  return *data.release();
}

}  // namespace

Token existing_thread_token() noexcept {
  const ThreadData* const data = existing_thread_data();
  return data != nullptr ? data->token : nullptr;
}

Token this_thread_token() { return this_thread_data().token; }

std::shared_ptr<const void> this_thread_hold_counter() { return this_thread_data().hold_counter; }

ThreadObjects* objects_of_this_thread(ThreadObjectKind kind) noexcept {
  ThreadData* const data = existing_thread_data();
  return data != nullptr ? &data->objects[static_cast<std::size_t>(kind)] : nullptr;
}

}  // namespace memcachedlock::detail
