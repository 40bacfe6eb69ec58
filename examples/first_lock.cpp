// Acquires a distributed lock with std::lock_guard.
#include <cstdio>
#include <memcachedlock/memcachedlock.hpp>
#include <mutex>

void rebuild_reports() { std::puts("rebuilding the reports"); }

int main() {
  try {
    // Uses the servers in MEMCACHEDLOCK_SERVERS (default: 127.0.0.1:11211).
    const auto client = memcachedlock::MemcachedClient::from_environment();
    memcachedlock::Lock lock(client, "reports/daily");
    const std::lock_guard guard(lock);  // blocks while another process holds the lock
    rebuild_reports();
  } catch (const memcachedlock::Error& error) {
    std::puts(error.what());  // for example, memcached is unreachable
    return 1;
  }
}

// Prints:
// rebuilding the reports
