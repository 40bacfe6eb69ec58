// A Lock is a mutex between processes.
#include <cstdio>
#include <memcachedlock/memcachedlock.hpp>
#include <mutex>

void rebuild_reports() { std::puts("rebuilding the reports"); }

int main() {
  try {
    const auto client = memcachedlock::MemcachedClient::from_environment();
    memcachedlock::Lock lock(client, "reports/daily");
    const std::lock_guard guard(lock);
    rebuild_reports();  // in one process at a time
  } catch (const memcachedlock::Error& error) {
    std::puts(error.what());  // for example that memcached does not answer
    return 1;
  }
}

// Prints:
// rebuilding the reports
