// A request handler that waits for its lock only until the deadline of the request.
#include <chrono>
#include <cstdio>
#include <mutex>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;

namespace {

int handle(const memcachedlock::MemcachedClient& client, Clock::time_point deadline) {
  memcachedlock::Lock lock(client, "cart/17");
  try {
    if (!lock.try_lock_until(deadline)) return 409;
  } catch (const memcachedlock::Unavailable&) {
    return 503;
  }
  const std::lock_guard held(lock, std::adopt_lock);
  return 200;  // after the work
}

}  // namespace

int main() {
  const auto client = memcachedlock::MemcachedClient::from_environment();
  std::printf("free: %d\n", handle(client, Clock::now() + 100ms));
  memcachedlock::Lock other(client, "cart/17");
  const std::lock_guard held(other);
  std::printf("held: %d\n", handle(client, Clock::now() + 100ms));
}

// Prints:
// free: 200
// held: 409
