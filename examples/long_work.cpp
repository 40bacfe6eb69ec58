// Work of unknown length under a short lease, which is renewed.
#include <chrono>
#include <cstdio>
#include <stop_token>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

void import_part(int part) { std::printf("importing part %d\n", part); }

int main() {
  const auto client = memcachedlock::MemcachedClient::from_environment();
  memcachedlock::Lock lock(client, "catalog/import", {.timeout = 10s});
  lock.lock();
  const std::stop_token lost = lock.lost();
  for (int part = 1; part <= 3 && !lost.stop_requested(); ++part) import_part(part);
  if (lock.release() == memcachedlock::Release::lost) std::puts("another holder may have run");
}

// Prints:
// importing part 1
// importing part 2
// importing part 3
