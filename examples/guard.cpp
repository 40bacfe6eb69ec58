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
    const std::lock_guard guard(report);  // waits as long as necessary
    std::puts("writing the report");
  }
  if (const std::unique_lock guard(report, 5s); guard) {  // waits for up to 5 s
    std::puts("sending the report");
  }

  memcachedlock::Lock archive(client, "archive");
  const std::scoped_lock both(report, archive);  // no deadlock, whatever the order
  std::puts("archiving the report");
}

// Prints:
// writing the report
// sending the report
// archiving the report
