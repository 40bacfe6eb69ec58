// A service that ends on SIGTERM: it finishes its piece of work, and its locks are free at once.
#include <unistd.h>

#include <chrono>
#include <csignal>
#include <cstdio>
#include <mutex>
#include <stop_token>
#include <thread>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

namespace {

/// Gets SIGTERM in the middle of its work, as from systemd or Kubernetes.
void export_one_batch(const std::stop_token& stop) {
  std::puts("a piece of work");
  kill(getpid(), SIGTERM);
  while (!stop.stop_requested()) std::this_thread::sleep_for(1ms);  // still at work
  std::puts("which is finished");
}

void export_orders(const memcachedlock::MemcachedClient& client, const std::stop_token& stop) {
  memcachedlock::Lock lock(client, "orders/export", {.renew = true});
  while (!stop.stop_requested()) {
    try {
      lock.lock(stop);  // throws Cancelled if the service ends while it waits
      const std::lock_guard held(lock, std::adopt_lock);
      export_one_batch(stop);
    } catch (const memcachedlock::Unavailable&) {  // memcached is away
      std::this_thread::sleep_for(1s);
    } catch (const memcachedlock::Cancelled&) {
      return;
    }
  }
}

}  // namespace

int main() {
  // Before the first thread begins, so that no thread is interrupted and sigwait() gets the signal.
  sigset_t ending;
  sigemptyset(&ending);
  sigaddset(&ending, SIGTERM);
  sigaddset(&ending, SIGINT);
  pthread_sigmask(SIG_BLOCK, &ending, nullptr);

  const auto client = memcachedlock::MemcachedClient::from_environment();
  std::jthread worker([&](const std::stop_token& stop) { export_orders(client, stop); });
  int signal = 0;
  sigwait(&ending, &signal);
  worker.request_stop();
  worker.join();

  memcachedlock::Lock next(client, "orders/export");  // as another process would
  std::printf("free at once: %d\n", next.try_lock_for(5s) ? 1 : 0);
}

// Prints:
// a piece of work
// which is finished
// free at once: 1
