// A service written for version 1.7.0, which switches to best-effort mode in a rolling update.
// Never edit this file to make a change to the library pass. MEMCACHEDLOCK_SERVERS names three
// servers.
#include <chrono>
#include <cstdlib>
#include <memcachedlock/memcachedlock.hpp>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

namespace {

MemcachedClient client_with_best_effort(const char* setting) {
  setenv("MEMCACHEDLOCK_BEST_EFFORT", setting, 1);
  ClientOptions options = options_from_environment();
  options.connect_timeout = options.operation_timeout = 20s;
  return MemcachedClient(servers_from_environment(), options);
}

}  // namespace

int main() {
  Lock updated(client_with_best_effort("on"), "row", {.timeout = 10min});
  Lock old(client_with_best_effort("off"), "row", {.timeout = 10min});

  updated.lock();
  CHECK(updated.fencing_token() == FencingToken::unsupported());
  CHECK(!old.try_lock());
  CHECK(updated.release() == Release::released);

  old.lock();
  CHECK(old.fencing_token() > FencingToken::unsupported());
  CHECK(!updated.try_lock());
  CHECK(old.release() == Release::released);
}
