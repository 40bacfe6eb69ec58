// Prevents a cache stampede: when an entry is missing, one process rebuilds it while the others
// poll the cache. The locks live on the same memcached as the cache.
//
// Faults have these results:
// - If the rebuild throws or its result cannot be stored, waiters retry it one at a time until
//   their deadlines.
// - If the rebuilding process crashes, one waiter takes over when the lease expires. A hung rebuild
//   keeps the lock until `max_hold`, so waiters may reach their deadlines first.
// - If the proxy, the entry's node or the lock's node is down or stalls, waiters keep waiting, and
//   every new caller rebuilds as if there were no lock. Your cache client's timeouts add to their
//   latency.
#include <libmemcached-1.0/memcached.h>
#include <sys/wait.h>
#include <unistd.h>

#include <atomic>
#include <chrono>
#include <cstdint>
#include <cstdlib>
#include <functional>
#include <iostream>
#include <memory>
#include <optional>
#include <stdexcept>
#include <string>
#include <thread>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

namespace {

/// Stands for your application's cache client, which must retry a failed read or write once. After
/// the cache or its proxy restarts, the first command fails because its connection is stale.
class Cache {
 public:
  explicit Cache(const memcachedlock::ServerAddress& server) {
    memcached_server_add(handle_.get(), server.host.c_str(), server.port);
  }

  std::optional<std::string> get(const std::string& key) {
    std::size_t size = 0;
    std::unique_ptr<char, void (*)(void*)> value(nullptr, std::free);
    run_with_retry([&] {
      std::uint32_t flags = 0;
      memcached_return_t result{};
      value.reset(memcached_get(handle_.get(), key.data(), key.size(), &size, &flags, &result));
      // libmemcached reports some errors as a miss, so check its last error too.
      return memcached_fatal(result) ? result : memcached_last_error(handle_.get());
    });
    if (!value) return std::nullopt;
    return std::string(value.get(), size);
  }

  /// Whether the last command failed. A miss is not a failure.
  [[nodiscard]] bool has_failed() const { return has_failed_; }

  void set(const std::string& key, const std::string& value, std::chrono::seconds ttl) {
    run_with_retry([&] {
      return memcached_set(handle_.get(), key.data(), key.size(), value.data(), value.size(),
                           static_cast<time_t>(ttl.count()), 0);
    });
  }

 private:
  /// Does not retry a timeout, which would only double the wait for a hung cache.
  void run_with_retry(const std::function<memcached_return_t()>& command) {
    memcached_return_t result = command();
    if (memcached_fatal(result) && result != MEMCACHED_TIMEOUT) result = command();
    has_failed_ = memcached_fatal(result);
  }

  bool has_failed_ = false;
  std::unique_ptr<memcached_st, void (*)(memcached_st*)> handle_{memcached_create(nullptr),
                                                                 memcached_free};
};

std::string build_report() {
  std::cout << "rebuilding\n" << std::flush;
  std::this_thread::sleep_for(300ms);
  return "42 orders";
}

struct Busy : std::runtime_error {
  Busy() : std::runtime_error("too many threads are waiting for the report") {}
};

/// Counts a thread that waits for or rebuilds the entry, so that one entry cannot occupy every
/// thread. LockOptions::max_pending would not count the threads that sleep between attempts.
class PendingCall {
 public:
  static constexpr int limit = 64;

  PendingCall() {
    if (++count <= limit) return;
    --count;
    throw Busy();
  }
  ~PendingCall() { --count; }
  PendingCall(const PendingCall&) = delete;
  PendingCall& operator=(const PendingCall&) = delete;

 private:
  static inline std::atomic<int> count = 0;
};

/// Returns whether the caller got the lock, or std::nullopt if memcached failed.
std::optional<bool> try_acquire(memcachedlock::Lock& lock) {
  try {
    return lock.try_lock();
  } catch (const memcachedlock::Unavailable& error) {
    std::cerr << error.what() << '\n';
  } catch (const memcachedlock::ServerError& error) {
    std::cerr << error.what() << '\n';
  }
  return std::nullopt;
}

constexpr auto lease = 3s;
constexpr auto rebuild_time = 2s;  // the slowest rebuild, plus a margin

/// The default wait covers a rebuild that crashes, its lease, and the rebuild that replaces it.
std::string cached_report(const memcachedlock::MemcachedClient& client, Cache& cache,
                          const std::function<std::string()>& build = build_report,
                          std::chrono::milliseconds rebuild_wait = lease + 2 * rebuild_time) {
  if (auto report = cache.get("report")) return *report;

  const PendingCall pending;  // throws Busy if 64 threads are already here
  // Waiting is useless if the result of another rebuild cannot reach us.
  if (cache.has_failed()) return build();

  const auto deadline = std::chrono::steady_clock::now() + rebuild_wait;
  memcachedlock::Lock lock(client, "rebuild/report", {.timeout = lease, .max_hold = 10s});
  bool should_rebuild = try_acquire(lock).value_or(true);  // also if the lock's node is down
  for (int poll = 1; !should_rebuild && std::chrono::steady_clock::now() < deadline; ++poll) {
    std::this_thread::sleep_for(50ms);
    if (auto report = cache.get("report")) return *report;
    if (poll % 10 == 0) should_rebuild = try_acquire(lock).value_or(false);  // ignores errors
  }

  if (auto report = cache.get("report")) return *report;  // a rebuild may have just finished
  std::string report = build();
  cache.set("report", report, 10min);
  return report;  // the lock's destructor releases it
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
