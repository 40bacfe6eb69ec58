#include <memcachedlock/worker.hpp>
void lead(const memcachedlock::MemcachedClient& client) {
  const memcachedlock::LockedWorker worker(client, "key", [] {});
}
