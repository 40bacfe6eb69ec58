// A service written for version 1.9.0, whose static thread finishes a job under a renewed lock
// after main() has returned. Never edit this file to make a change to the library pass.
// MEMCACHEDLOCK_SERVERS names three servers.
#include <chrono>
#include <latch>
#include <memcachedlock/memcachedlock.hpp>
#include <mutex>
#include <stop_token>
#include <thread>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

namespace {

std::latch has_started(1);
std::jthread worker;  // Its destructor requests a stop and waits for the job.

void run_job(const std::stop_token& exiting) {
  ClientOptions options = options_from_environment();
  options.connect_timeout = options.operation_timeout = 20s;
  const MemcachedClient client(servers_from_environment(), options);
  LockSet accounts(client, {"from", "to"}, {.timeout = 8s, .renew = true});
  const std::lock_guard guard(accounts);
  has_started.count_down();

  while (!exiting.stop_requested()) std::this_thread::sleep_for(10ms);
  std::this_thread::sleep_for(accounts.remaining() + 100ms);
  CHECK(accounts.owns_lock());
}

}  // namespace

int main() {
  worker = std::jthread(run_job);
  has_started.wait();
}
