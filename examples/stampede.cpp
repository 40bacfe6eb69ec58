// Prevents a cache stampede: when an entry is missing, one process rebuilds it while the others
// wait and then read it. The locks live on the same memcached as the cache.
#include <libmemcached-1.0/memcached.h>
#include <sys/wait.h>
#include <unistd.h>

#include <chrono>
#include <cstdint>
#include <cstdlib>
#include <iostream>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <thread>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

namespace {

/// Stands for your application's cache client. It treats every error as a miss.
class Cache {
 public:
  explicit Cache(const memcachedlock::ServerAddress& server) {
    memcached_server_add(handle_.get(), server.host.c_str(), server.port);
  }

  std::optional<std::string> get(const std::string& key) {
    std::size_t size = 0;
    std::uint32_t flags = 0;
    memcached_return_t result{};
    const std::unique_ptr<char, void (*)(void*)> value(
        memcached_get(handle_.get(), key.data(), key.size(), &size, &flags, &result), std::free);
    if (!value) return std::nullopt;
    return std::string(value.get(), size);
  }

  void set(const std::string& key, const std::string& value, std::chrono::seconds ttl) {
    memcached_set(handle_.get(), key.data(), key.size(), value.data(), value.size(),
                  static_cast<time_t>(ttl.count()), 0);
  }

 private:
  std::unique_ptr<memcached_st, void (*)(memcached_st*)> handle_{memcached_create(nullptr),
                                                                 memcached_free};
};

std::string build_report() {
  std::cout << "rebuilding\n" << std::flush;
  std::this_thread::sleep_for(300ms);
  return "42 orders";
}

std::string cached_report(const memcachedlock::MemcachedClient& client, Cache& cache) {
  if (auto report = cache.get("report")) return *report;

  memcachedlock::Lock lock(
      client, "rebuild/report",
      {.timeout = 5s, .renew = true, .on_unavailable = memcachedlock::OnUnavailable::proceed});
  const std::unique_lock guard(lock, 1min);  // continues without the lock after a minute

  // Another process may have rebuilt the entry while this one was waiting.
  if (auto report = cache.get("report")) return *report;
  std::string report = build_report();
  cache.set("report", report, 10min);
  return report;
}

}  // namespace

int main() {
  auto options = memcachedlock::options_from_environment();
  options.best_effort = true;
  const memcachedlock::MemcachedClient client(memcachedlock::servers_from_environment(), options);

  constexpr int processes = 4;
  for (int i = 0; i < processes; ++i) {
    if (fork() != 0) continue;
    Cache cache(client.servers().front());
    std::cout << cached_report(client, cache) + '\n';
    return 0;
  }
  for (int i = 0; i < processes; ++i) wait(nullptr);
}

// Prints:
// rebuilding
// 42 orders
// 42 orders
// 42 orders
// 42 orders
