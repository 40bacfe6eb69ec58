// A service written for version 1.6.0, which distinguishes the restart guard from contention. Never
// edit this file to make a change to the library pass. MEMCACHEDLOCK_SERVERS names three servers.
#include <chrono>
#include <memcachedlock/memcachedlock.hpp>
#include <string_view>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

namespace {

/// Returns why a short wait for the key failed, or "acquired" if it succeeded.
std::string_view outcome_of_short_wait(const MemcachedClient& client, std::string_view key,
                                       RestartGuard guard) {
  try {
    with_lock(client, key, [] {}, {.timeout = 10min, .restart_guard = guard, .max_wait = 100ms})();
    return "acquired";
  } catch (const RestartGuardTimeout&) {
    return "restart guard";
  } catch (const TimedOut&) {
    return "contention";
  }
}

}  // namespace

int main() {
  const MemcachedClient client(servers_from_environment(),
                               {.connect_timeout = 20s, .operation_timeout = 20s});

  // The servers are new, so a strict guard blocks the key for the whole lease duration.
  CHECK(outcome_of_short_wait(client, "row", RestartGuard::strict) == "restart guard");

  Lock holder(client, "row", {.timeout = 10min, .restart_guard = RestartGuard::off});
  holder.lock();
  CHECK(outcome_of_short_wait(client, "row", RestartGuard::off) == "contention");
  CHECK(holder.release() == Release::released);
  CHECK(outcome_of_short_wait(client, "row", RestartGuard::off) == "acquired");
}
