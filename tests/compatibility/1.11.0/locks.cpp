// A service written for version 1.11.0, which builds a readiness check and a semaphore from
// majority locks. Never edit this file to make a change to the library pass.
#include <chrono>
#include <memcachedlock/memcachedlock.hpp>
#include <memcachedlock/testing.hpp>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

static_assert(MEMCACHEDLOCK_VERSION_MINOR >= 11);

int main() {
  testing::Server failing;
  const testing::Server second;
  const testing::Server third;
  const MemcachedClient client(failing.address() + "," + second.address() + "," + third.address(),
                               {.operation_timeout = 20s});
  const LockOptions options{.renew = true, .scope = "provider", .majority = true};
  CHECK(Lock(client, "ready", options).try_lock_shared());

  failing.stop();
  Lock slot(client, "0", options);
  CHECK(slot.try_lock());
  CHECK(!Lock(client, "0", options).try_lock());
  CHECK(Lock(client, "1", options).try_lock());
  CHECK(slot.release() == Release::released);
}
