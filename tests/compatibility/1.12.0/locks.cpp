// A service written for version 1.12.0, which extends a majority set while one of its servers is
// down. Never edit this file to make a change to the library pass.
#include <chrono>
#include <memcachedlock/memcachedlock.hpp>
#include <memcachedlock/testing.hpp>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

static_assert(MEMCACHEDLOCK_VERSION_MINOR >= 12);

int main() {
  testing::Server failing;
  const testing::Server second;
  const testing::Server third;
  const MemcachedClient client(failing.address() + "," + second.address() + "," + third.address(),
                               {.operation_timeout = 20s});
  LockSet products(client, {"a", "b", "c", "d", "e", "f", "g", "h"}, {.majority = true});
  products.lock();

  failing.stop();
  CHECK(products.extend());
  CHECK(products.release() == Release::released);
}
