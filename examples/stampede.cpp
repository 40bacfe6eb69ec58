// Prevents a cache stampede: when an entry is missing, one caller rebuilds it, and the others wait
// for the lock and then find the entry. The locks live on the same memcached as the cache.
#include <libmemcached-1.0/memcached.h>
#include <sys/wait.h>
#include <unistd.h>

#include <chrono>
#include <cstdlib>
#include <functional>
#include <iostream>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <thread>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

namespace {

/// Stands for your application's cache client. A failed read counts as a miss.
class Cache {
 public:
  explicit Cache(const memcachedlock::ServerAddress& server) {
    memcached_server_add(handle_.get(), server.host.c_str(), server.port);
  }
  std::optional<std::string> get(const std::string& key) {
    std::size_t size = 0;
    const std::unique_ptr<char, void (*)(void*)> value(
        memcached_get(handle_.get(), key.data(), key.size(), &size, nullptr, nullptr), std::free);
    return value ? std::optional(std::string(value.get(), size)) : std::nullopt;
  }
  void set(const std::string& key, const std::string& value, std::chrono::seconds ttl) {
    memcached_set(handle_.get(), key.data(), key.size(), value.data(), value.size(), ttl.count(),
                  0);
  }

 private:
  std::unique_ptr<memcached_st, void (*)(memcached_st*)> handle_{memcached_create(nullptr),
                                                                 memcached_free};
};

struct NoConflict {};  // ZLock needs a conflict type, but a cache reports none

std::string cached_report(const memcachedlock::MemcachedClient& client, Cache& cache,
                          const std::function<std::string()>& build) {
  if (auto report = cache.get("report")) return *report;

  memcachedlock::ZLock<NoConflict> lock(
      client, "rebuild/report",
      {.timeout = 3s, .renew = true, .max_wait = 20s, .max_hold = 10s, .max_pending = 64});
  std::unique_lock guard(lock, std::defer_lock);
  const auto give_up_at = std::chrono::steady_clock::now() + 30s;
  while (!guard.owns_lock()) {
    try {
      guard.lock();
    } catch (const memcachedlock::Overloaded&) {  // 64 threads are already waiting
      if (auto stale = cache.get("report/stale")) return *stale;
      if (std::chrono::steady_clock::now() >= give_up_at) throw;
      std::this_thread::sleep_for(100ms);
    }
    if (auto report = cache.get("report")) return *report;  // rebuilt while we were waiting
  }
  std::string report = build();
  cache.set("report", report, 10min);
  cache.set("report/stale", report, 24h);
  return report;
}

std::string build_report() {
  std::cout << "rebuilding\n" << std::flush;
  std::this_thread::sleep_for(300ms);
  return "42 orders";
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
    std::cout << cached_report(client, cache, build_report) + '\n';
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
