// Runs a scheduled job on only one host. Start it on every host at the same time: one process runs
// the job, and all that start within the next ten minutes skip it.
#include <chrono>
#include <exception>
#include <functional>
#include <iostream>
#include <memcachedlock/memcachedlock.hpp>
#include <thread>

using namespace std::chrono_literals;

void make_reports(const memcachedlock::Lease& lease) {
  // A job that has hung beyond `max_hold` may resume here without its lock.
  if (lease.owns_lock()) std::cout << "making the reports\n";
}

memcachedlock::LockOptions job_options() { return {.at_least = 10min, .max_hold = 1h}; }

bool run_once(const memcachedlock::MemcachedClient& client,
              const std::function<void(const memcachedlock::Lease&)>& job,
              const memcachedlock::LockOptions& options = job_options()) {
  bool has_started = false;
  const auto start_job = [&](const memcachedlock::Lease& lease) {
    has_started = true;
    job(lease);
  };
  const auto locked_job = memcachedlock::with_lock(client, "reports", start_job, options);
  const auto give_up_at = std::chrono::steady_clock::now() + options.at_least / 10;
  for (;; std::this_thread::sleep_for(1s)) {
    try {
      return locked_job.try_call();
    } catch (const memcachedlock::RestartGuardTimeout&) {  // memcached is new or has restarted
      if (has_started || std::chrono::steady_clock::now() >= give_up_at) throw;
    }
  }
}

int main() {
  try {
    const auto client = memcachedlock::MemcachedClient::from_environment();
    if (!run_once(client, make_reports)) std::cout << "skipped, because the key is locked\n";
  } catch (const std::exception& error) {
    std::cerr << error.what() << '\n';  // the job failed, the lock was lost or memcached is down
    return 1;
  }
}

// Prints:
// making the reports
