// Operating locks from a program: events, holders and waiters, checking a server, and errors.
#include <unistd.h>

#include <atomic>
#include <chrono>
#include <cstdio>
#include <memory>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

namespace {

/// Counts lost leases. Several threads may report events at the same time.
class LossCounter : public memcachedlock::Observer {
 public:
  void on_event(const memcachedlock::Event& event) override {
    if (event.kind == memcachedlock::EventKind::lost) ++lost_;
  }
  [[nodiscard]] int lost() const { return lost_; }

 private:
  std::atomic<int> lost_{0};
};

int write_while_it_is_broken(const memcachedlock::MemcachedClient& client) {
  const auto work = [&](const memcachedlock::Lease& lease) {
    // An operator does this after finding out that the holder hangs.
    const auto status = memcachedlock::inspect(client, "catalog/reindex");
    const memcachedlock::Participant& holder = status->holders.front();
    std::printf("held by this process: %d\n", holder.pid == getpid() ? 1 : 0);
    const auto broken = memcachedlock::break_lock(client, *status);
    std::printf("freed: %d\n", broken == memcachedlock::Broken::freed ? 1 : 0);
    return lease.owns_lock() ? 0 : 1;  // it learns of that at its next request
  };
  return memcachedlock::with_lock(
      client, [] { return "catalog/reindex"; }, work)();
}

}  // namespace

int main() {
  const auto counter = std::make_shared<LossCounter>();
  auto options = memcachedlock::options_from_environment();
  options.observer = counter;
  const memcachedlock::MemcachedClient client(memcachedlock::servers_from_environment(), options);

  for (const memcachedlock::ServerAddress& server : client.servers()) {
    const memcachedlock::Diagnosis found = memcachedlock::diagnose(client, server);
    std::printf("fit: %d\n", found.problem().empty() && found.compare_and_swap ? 1 : 0);
    memcachedlock::Lock held(client, "mail/queue");
    held.lock();
    for (const memcachedlock::LockStatus& status : memcachedlock::list_locks(client, server)) {
      std::printf("%s: %zu holder, %zu waiters\n", status.key.c_str(), status.holders.size(),
                  status.waiters.size());
    }
  }
  try {
    write_while_it_is_broken(client);
  } catch (const memcachedlock::LeaseLost& error) {  // it has written; a fence would have refused
    std::printf("lost the lease of %s, losses: %d\n", error.key().c_str(), counter->lost());
  } catch (const memcachedlock::Unavailable& error) {  // it has not run; try later
    std::printf("%s\n", error.what());
  } catch (const memcachedlock::ServerError& error) {  // a wrong setting, or overload
    std::printf("%s\n", error.what());
  }
}

// Prints:
// fit: 1
// mail/queue: 1 holder, 0 waiters
// held by this process: 1
// freed: 1
// lost the lease of catalog/reindex, losses: 1
