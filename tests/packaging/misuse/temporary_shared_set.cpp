#include <memcachedlock/lock_set.hpp>
void f(const memcachedlock::MemcachedClient& client) {
  memcachedlock::LockSet(client, {"a", "b"}).lock_shared();
}
