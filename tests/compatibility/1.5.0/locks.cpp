// A service written for version 1.5.0, which limits the calls for a key. It is never edited to fit
// a change of the library. MEMCACHEDLOCK_SERVERS names three servers.
#include <functional>
#include <memcachedlock/memcachedlock.hpp>
#include <memory>
#include <string>
#include <thread>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

namespace {

struct Conflict {};

void refuse_the_excess(const std::string& servers) {
  const auto last = std::make_shared<std::string>();
  ClientOptions options{.connect_timeout = 20s, .operation_timeout = 20s};
  options.observer = std::make_shared<WarningObserver>(
      nullptr, [last](WarningKind kind, std::string_view /*line*/) { *last = to_string(kind); });
  const MemcachedClient client(servers, options);
  const auto write =
      with_zlock<Conflict>(client, "row", [](const std::function<void()>& work) { work(); },
                           {.max_attempts = 10, .max_pending = 1});

  write([&] {
    CHECK(write.try_call([] {}));  // the owner enters again
    std::thread([&] {
      CHECK(throws<Overloaded>([&] { write([] {}); }) && *last == "overloaded");
      CHECK(!write.try_call([] {}));
      Lock lock(client, "row", {.max_pending = 1});
      CHECK(throws<TimedOut>([&] { lock.lock(); }));
      CHECK(!lock.try_lock_for(1h));
    }).join();
  });
}

}  // namespace

int main() {
  refuse_the_excess(servers_from_environment());
  refuse_the_excess("/nonexistent/socket");
}
