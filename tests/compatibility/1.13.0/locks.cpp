// A tool written for version 1.13.0, which tells the reservations of a semaphore from its running
// holders. Never edit this file to make a change to the library pass.
#include <chrono>
#include <cstdlib>
#include <memcachedlock/memcachedlock.hpp>
#include <vector>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

static_assert(MEMCACHEDLOCK_VERSION_MINOR >= 13);

int main() {
  const MemcachedClient client(std::getenv("MEMCACHEDLOCK_SERVERS"), {.operation_timeout = 20s});
  Lock running(client, "jobs", {.timeout = 1min, .slots = 2});
  Lock finished(client, "jobs", {.timeout = 1min, .slots = 2, .at_least = 1min});
  running.lock();
  finished.lock();
  CHECK(finished.release() == Release::released);

  const LockStatus status = inspect(client, "jobs").value_or(LockStatus{});
  CHECK(status.holders.size() == 2);
  const auto find_reservations = &reserving_holders;
  CHECK(find_reservations(client, status) == std::vector{status.holders.back()});
}
