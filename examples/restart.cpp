// A restart of memcached, as clients with two settings of the restart guard see it.
#include <cstdio>

#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/testing.hpp"

int main() {
  memcachedlock::testing::Server server;
  const memcachedlock::MemcachedClient client(server.address());
  const auto use_server = memcachedlock::with_lock(client, "earlier", [] {});
  use_server();
  server.restart();

  // By default, a running application gets no new lock for about 30 s after a restart.
  memcachedlock::Lock index(client, "index");
  // The database checks the fencing token, so this lock only needs the 2 s restart pause.
  memcachedlock::Lock order(client, "order/17",
                            {.restart_guard = memcachedlock::RestartGuard::pause});

  std::printf("index: %s\n", index.try_lock() ? "granted" : "refused");
  std::printf("order: %s\n", order.try_lock() ? "granted" : "refused");
}

// Prints:
// index: refused
// order: granted
