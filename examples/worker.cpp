// A service whose leader does periodic work until the process gets SIGTERM or SIGINT. Start it
// twice, and end the process that prints: the other one takes over.
#include <chrono>
#include <condition_variable>
#include <csignal>
#include <iostream>
#include <mutex>
#include <stop_token>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

void clean_up() { std::cout << "cleaning up" << std::endl; }

void lead(const std::stop_token& stop) {
  std::mutex mutex;
  std::unique_lock guard(mutex);
  std::condition_variable_any timer;
  while (!stop.stop_requested()) {
    clean_up();
    timer.wait_for(guard, stop, 1min, [] { return false; });  // a stop request ends the sleep
  }
}

int main() {
  // The signals are blocked before the first thread begins, so that only sigwait() gets them.
  sigset_t ending;
  sigemptyset(&ending);
  sigaddset(&ending, SIGTERM);
  sigaddset(&ending, SIGINT);
  pthread_sigmask(SIG_BLOCK, &ending, nullptr);
  int signal = 0;

  const auto client = memcachedlock::MemcachedClient::from_environment();
  const memcachedlock::LockedWorker worker(client, "catalog/clean-up", lead, {.timeout = 10s});
  sigwait(&ending, &signal);  // on SIGTERM or SIGINT, the worker's destructor stops lead()
}
