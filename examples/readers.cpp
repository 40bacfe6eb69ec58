// Readers share a lock, a writer holds it alone, and a lock with slots has several holders.
#include <cstdio>
#include <mutex>
#include <shared_mutex>

#include "memcachedlock/memcachedlock.hpp"

int main() {
  const auto client = memcachedlock::MemcachedClient::from_environment();
  // These two show whether another process would be granted the lock meanwhile.
  memcachedlock::Lock other(client, "price-list");
  const auto read_prices = [&] {
    const std::shared_lock second(other, std::try_to_lock);
    std::printf("a reader beside a reader: %s\n", second ? "granted" : "refused");
  };
  const auto write_prices = [&] {
    const std::shared_lock second(other, std::try_to_lock);
    std::printf("a reader beside a writer: %s\n", second ? "granted" : "refused");
  };

  memcachedlock::Lock prices(client, "price-list");
  {
    const std::shared_lock reading(prices);  // shared with other readers
    read_prices();
  }
  {
    const std::lock_guard writing(prices);  // exclusive
    write_prices();
  }

  memcachedlock::Lock slot(client, "slow-service", {.slots = 2});
  const std::lock_guard calling(slot);  // at most two holders at a time

  memcachedlock::Lock second(client, "slow-service", {.slots = 2});
  memcachedlock::Lock third(client, "slow-service", {.slots = 2});
  std::printf("a second slot: %s\n", second.try_lock() ? "granted" : "refused");
  std::printf("a third slot: %s\n", third.try_lock() ? "granted" : "refused");
}

// Prints:
// a reader beside a reader: granted
// a reader beside a writer: refused
// a second slot: granted
// a third slot: refused
