// Locks around critical sections, with the guards of the standard library.
#include <chrono>
#include <cstdio>
#include <mutex>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

int main() {
  const auto client = memcachedlock::MemcachedClient::from_environment();
  memcachedlock::Lock report(client, "reports/daily");
  {
    const std::lock_guard guard(report);  // blocks until the lock is acquired
    std::puts("writing the report");
  }
  if (const std::unique_lock guard(report, 5s); guard) {  // waits for up to 5 s
    std::puts("sending the report");
  }

  // A LockSet waits in each key's queue and acquires the keys in an order that cannot deadlock.
  memcachedlock::LockSet both(client, {"reports/daily", "archive"}, {.max_wait = 5s});
  const std::lock_guard guard(both);
  std::puts("archiving the report");
}

// Prints:
// writing the report
// sending the report
// archiving the report
