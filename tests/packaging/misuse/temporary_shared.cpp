#include <memcachedlock/rlock.hpp>
void f(const memcachedlock::MemcachedClient& client, const std::stop_token& stop) {
  memcachedlock::RLock(client, "key").lock_shared(stop);
}
