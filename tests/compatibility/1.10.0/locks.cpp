// A service written for version 1.10.0, which alerts on a degraded quorum. Never edit this file to
// make a change to the library pass.
#include <atomic>
#include <chrono>
#include <memcachedlock/memcachedlock.hpp>
#include <memcachedlock/testing.hpp>
#include <memory>
#include <thread>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

static_assert(static_cast<int>(WarningKind::degraded_quorum) == 20);
static_assert(MEMCACHEDLOCK_VERSION_MINOR >= 10);

int main() {
  static std::atomic<bool> is_degraded = false;
  const auto alert = [](WarningKind kind, std::string_view /*line*/) {
    if (to_string(kind) == "degraded_quorum") is_degraded = true;
  };
  testing::Server failing;
  const testing::Server second;
  const testing::Server third;
  const MemcachedClient client(
      failing.address() + "," + second.address() + "," + third.address(),
      {.operation_timeout = 20s, .observer = std::make_shared<WarningObserver>(nullptr, alert)});
  const auto write = with_lock(client, "key", [] {}, {.majority = true});
  write();

  failing.stop();
  for (int call = 0; call < 600 && !is_degraded; ++call) {
    write();
    std::this_thread::sleep_for(100ms);
  }
  CHECK(is_degraded);
}
