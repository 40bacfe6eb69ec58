// Runs a scheduled job on only one host. Start it on every host at the same time: one process runs
// the job, and all that start within the next ten minutes skip it.
#include <chrono>
#include <exception>
#include <iostream>
#include <memcachedlock/memcachedlock.hpp>

using namespace std::chrono_literals;

void make_reports() { std::cout << "making the reports\n"; }

int main() {
  try {
    const auto job = memcachedlock::with_lock([] { return "reports"; }, make_reports,
                                              {.renew = true, .at_least = 10min});
    if (!job.try_call()) std::cout << "skipped, because the key is locked\n";
  } catch (const std::exception& error) {
    std::cerr << error.what() << '\n';  // the job failed, the lock was lost or memcached is down
    return 1;
  }
}

// Prints:
// making the reports
