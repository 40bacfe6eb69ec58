// A MajorityLock is granted and kept while one of three servers is down.
#include <chrono>
#include <cstdio>
#include <mutex>
#include <string>

#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/testing.hpp"

using namespace std::chrono_literals;

memcachedlock::MemcachedClient make_client(const std::string& three_servers) {
  auto options = memcachedlock::options_from_environment();  // reads the TLS settings
  options.connect_timeout = options.operation_timeout = 300ms;
  return memcachedlock::MemcachedClient(three_servers, options);
}

void migrate(const memcachedlock::MemcachedClient& client) {
  memcachedlock::MajorityLock lock(client, "schema/migration");
  const std::lock_guard guard(lock);  // needs a quorum of two servers
  std::puts("migrating");
}

int main() {
  memcachedlock::testing::Server a, b, c;
  const auto client = make_client(a.address() + "," + b.address() + "," + c.address());
  migrate(client);
  a.stop();
  migrate(client);
}

// Prints:
// migrating
// migrating
