#include <memcachedlock/lock_set.hpp>
void f(const memcachedlock::MemcachedClient& client, const std::stop_token& stop) {
  memcachedlock::LockSet(client, {"a", "b"}).lock(stop);
}
