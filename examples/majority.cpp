// A MajorityLock is granted and kept while one of three servers is down.
#include <cstdio>
#include <mutex>

#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/testing.hpp"

void migrate(const memcachedlock::MemcachedClient& client) {  // the client has three servers
  memcachedlock::MajorityLock lock(client, "schema/migration", {.renew = true});
  const std::lock_guard guard(lock);  // needs a quorum of two servers
  std::puts("migrating");
}

int main() {
  memcachedlock::testing::Server a, b, c;
  const memcachedlock::MemcachedClient client(a.address() + "," + b.address() + "," + c.address());
  migrate(client);
  a.stop();
  migrate(client);
}

// Prints:
// migrating
// migrating
