// Replaces a lock that is built on memcached's `add` command in two rolling deploys. Each version
// shares a lock with the previous one, so their jobs do not overlap.
//
// During the first deploy, the job needs the nodes of both locks. If the old lock is unreachable,
// first_deploy() returns false as if another host held it, whereas the new lock throws Unavailable.
//
// Roll back one deploy at a time too. If the old lock is left to expire instead of being deleted,
// set `at_least` to its TTL.
#include <libmemcached-1.0/memcached.h>

#include <algorithm>
#include <chrono>
#include <functional>
#include <iostream>
#include <memcachedlock/memcachedlock.hpp>
#include <memory>
#include <string_view>

using namespace std::chrono_literals;

namespace {

using Job = std::function<void()>;

/// Stands for your existing lock. It is not acquired if memcached is down.
class AddLock {
 public:
  AddLock(const memcachedlock::ServerAddress& server, std::chrono::seconds ttl) {
    memcached_server_add(cache_.get(), server.host.c_str(), server.port);
    is_held_ = memcached_add(cache_.get(), key.data(), key.size(), "1", 1,
                             static_cast<time_t>(ttl.count()), 0) == MEMCACHED_SUCCESS;
  }
  ~AddLock() {
    if (is_held_) memcached_delete(cache_.get(), key.data(), key.size(), 0);
  }
  AddLock(const AddLock&) = delete;
  AddLock& operator=(const AddLock&) = delete;

  [[nodiscard]] bool is_held() const { return is_held_; }

 private:
  static constexpr std::string_view key = "lock:feeds";
  std::unique_ptr<memcached_st, void (*)(memcached_st*)> cache_{memcached_create(nullptr),
                                                                memcached_free};
  bool is_held_ = false;
};

/// Each function returns whether it ran the job.
struct JobRunner {
  memcachedlock::MemcachedClient client;
  std::chrono::seconds ttl = 5min;

  [[nodiscard]] bool first_deploy(const Job& job) const {
    const AddLock old_lock(client.servers().front(), ttl);  // use your existing cache client here
    return old_lock.is_held() && second_deploy(job);
  }

  [[nodiscard]] bool second_deploy(const Job& job) const {
    const auto key_fn = [] { return "jobs/feeds"; };
    const auto lease = std::min(ttl, 30s);
    const memcachedlock::LockOptions options{.timeout = lease, .max_hold = ttl};
    bool has_started = false;
    const auto start_job = [&] {
      has_started = true;
      job();
    };
    try {
      return memcachedlock::with_lock(client, key_fn, start_job, options).try_call();
    } catch (const memcachedlock::RestartGuardTimeout& error) {
      if (has_started) throw;
      std::cerr << error.what() << '\n';  // memcached is new or has restarted, so poll again later
      return false;
    }
  }
};

}  // namespace

int main() {
  auto options = memcachedlock::options_from_environment();
  options.best_effort = true;
  const memcachedlock::MemcachedClient client(memcachedlock::servers_from_environment(), options);

  const JobRunner runner{.client = client};
  try {
    if (!runner.first_deploy([] { std::cout << "fetching the feeds\n"; })) std::cout << "skipped\n";
  } catch (const memcachedlock::Error& error) {
    std::cerr << error.what() << '\n';
    return 1;
  }
}

// Prints:
// fetching the feeds
