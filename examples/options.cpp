// Options of a client and of a lock.
#include <chrono>
#include <cstdio>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

int main() {
  auto options = memcachedlock::options_from_environment();  // reads TLS settings and credentials
  options.prefix = "shop:";
  const memcachedlock::MemcachedClient client(memcachedlock::servers_from_environment(), options);

  memcachedlock::Lock lock(client, "cart/17", {.timeout = 10s, .max_wait = 2s});
  lock.lock();
  const auto other = memcachedlock::MemcachedClient::from_environment();
  std::printf("with this prefix: %s\n", inspect(client, "cart/17") ? "held" : "free");
  std::printf("with the default one: %s\n", inspect(other, "cart/17") ? "held" : "free");
}

// Prints:
// with this prefix: held
// with the default one: free
