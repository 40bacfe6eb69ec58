// One client of rolling_upgrade_test.sh. It is compiled against the last release and this one,
// so it may use only their common API. MEMCACHEDLOCK_SERVERS names the servers.
#include <atomic>
#include <chrono>
#include <cstdlib>
#include <fstream>
#include <iostream>
#include <memory>
#include <mutex>
#include <stdexcept>
#include <string>
#include <thread>
#include <vector>

#include "../support/sqlite_file.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/sqlite.hpp"

namespace {

using namespace memcachedlock;
using namespace std::chrono_literals;

constexpr auto time_limit = 2min;
// The first majority lock on new servers waits for a whole lease, so the default is too long.
const LockOptions lock_options{.timeout = 10s, .max_wait = time_limit};

MemcachedClient make_client(const std::shared_ptr<Observer>& observer = {}) {
  return MemcachedClient(std::getenv("MEMCACHEDLOCK_SERVERS"), {.connect_timeout = 20s,
                                                                .operation_timeout = 20s,
                                                                .restart_window = 2s,
                                                                .observer = observer});
}

/// Records whether a releasing client has notified this one, which then did not have to poll.
struct HandoffObserver : Observer {
  void on_event(const Event& /*event*/) override {}
  void on_grant(std::string_view /*server*/, GrantKind kind) override {
    if (kind == GrantKind::notified) was_notified = true;
  }
  std::atomic<bool> was_notified = false;
};

/// The contents of the file that the lock protects.
struct Counter {
  int value = 0;
  int handoffs_to_old = 0;
  int handoffs_to_new = 0;
  std::string last_version;
};

/// Increments the counter in `path` until each version has received enough handoffs from the other.
/// Returns the number of increments.
template <class AnyLock>
int increment(AnyLock lock, HandoffObserver& observer, sqlite3* database, const std::string& path,
              const std::string& version) {
  constexpr int required_handoffs = 25;
  const auto deadline = std::chrono::steady_clock::now() + time_limit;
  for (int increments = 0; std::chrono::steady_clock::now() < deadline; ++increments) {
    observer.was_notified = false;
    const std::lock_guard guard(lock);
    fence(database, lock.lease());

    Counter counter;
    if (!(std::ifstream(path) >> counter.value >> counter.handoffs_to_old >>
          counter.handoffs_to_new >> counter.last_version))
      throw std::runtime_error("another holder is writing " + path);
    if (counter.handoffs_to_old >= required_handoffs &&
        counter.handoffs_to_new >= required_handoffs)
      return increments;
    if (observer.was_notified && counter.last_version != version)
      ++(version == "old" ? counter.handoffs_to_old : counter.handoffs_to_new);

    // The pause lets the other clients queue, and would make concurrent holders lose an update.
    std::this_thread::sleep_for(2ms);
    std::ofstream(path) << counter.value + 1 << ' ' << counter.handoffs_to_old << ' '
                        << counter.handoffs_to_new << ' ' << version << '\n';
  }
  throw std::runtime_error("too few handoffs between the versions in " + path);
}

int contend(sqlite3* database, const std::string& kind, const std::string& path,
            const std::string& version) {
  const auto observer = std::make_shared<HandoffObserver>();
  const MemcachedClient client = make_client(observer);
  if (kind == "multi-key") {
    return increment(LockSet(client, {"a", "b", "c", "d"}, lock_options), *observer, database, path,
                     version);
  }
  LockOptions options = lock_options;
  options.majority = kind == "majority";
  return increment(Lock(client, kind, options), *observer, database, path, version);
}

/// `epoch` is either the epoch of a made-up token, or "lease" to lock the key and pass the lease.
bool is_accepted(sqlite3* database, const std::string& key, const std::string& epoch) try {
  if (epoch == "lease") {
    Lock lock(make_client(), key, lock_options);
    const std::lock_guard guard(lock);
    fence(database, lock.lease());
  } else {
    fence(database, key, FencingToken{std::stoull(epoch), 1});
  }
  return true;
} catch (const LeaseLost&) {
  return false;
}

void run(const std::vector<std::string>& arguments) {
  const std::string& command = arguments.at(0);
  if (command == "token") {
    Lock lock(make_client(), "key", lock_options);
    const std::lock_guard guard(lock);
    const FencingToken token = lock.lease().fencing_token();
    std::cout << token.epoch << ' ' << token.sequence << '\n';
    return;
  }

  SqliteFile file(arguments.at(1));
  file.run("PRAGMA synchronous = OFF");
  create_fence_table(file.get());
  if (command == "contend") {
    std::cout << contend(file.get(), arguments.at(2), arguments.at(3), arguments.at(4)) << '\n';
  } else if (command == "fence") {
    std::cout << (is_accepted(file.get(), arguments.at(2), arguments.at(3)) ? "accepted\n"
                                                                            : "rejected\n");
  } else if (command == "reset") {
    reset_fence(file.get(), arguments.at(2));
  } else {
    throw std::invalid_argument("unknown command " + command);
  }
}

}  // namespace

int main(int argc, char** argv) try {
  run({argv + 1, argv + argc});
} catch (const std::exception& error) {
  std::cerr << argv[0] << ": " << error.what() << '\n';
  return 1;
}
