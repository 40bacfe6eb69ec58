// A service written for version 1.8.0, whose threads update one hot row and sometimes need a
// fencing token. Never edit this file to make a change to the library pass. MEMCACHEDLOCK_SERVERS
// names three servers.
#include <chrono>
#include <memcachedlock/memcachedlock.hpp>
#include <mutex>
#include <set>
#include <thread>
#include <vector>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

namespace {

struct Conflict {};

}  // namespace

int main() {
  ClientOptions options = options_from_environment();
  options.connect_timeout = options.operation_timeout = 20s;
  const MemcachedClient client(servers_from_environment(), options);

  std::mutex mutex;
  std::set<FencingToken> tokens;
  const auto update = with_zlock<Conflict>(client, "row", [&](bool needs_token) {
    std::this_thread::sleep_for(1ms);
    if (!needs_token) return;
    RLock inner(client, "row");
    const std::lock_guard held(inner);
    const std::lock_guard guard(mutex);
    tokens.insert(inner.fencing_token());
  });

  std::vector<std::jthread> threads(4);
  for (std::jthread& thread : threads) {
    thread = std::jthread([&] {
      for (int call = 0; call < 15; ++call) update(call % 3 == 0);
    });
  }
  threads.clear();
  CHECK(tokens.size() == 20);
}
