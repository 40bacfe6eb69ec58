// Holds a lock for two seconds. Start it twice to see one process wait for the other.
#include <chrono>
#include <iostream>
#include <memcachedlock/memcachedlock.hpp>
#include <mutex>
#include <string>
#include <thread>
using namespace std::chrono_literals;

int main(int argc, char** argv) {
  const std::string name = argc > 1 ? argv[1] : "A";
  std::cout << std::unitbuf;  // keeps the output of both processes in order, even in a pipe
  try {
    const auto client = memcachedlock::MemcachedClient::from_environment();
    memcachedlock::Lock lock(client, "reports/daily", {.timeout = 10s});

    std::cout << name + " is waiting\n";
    const std::lock_guard guard(lock);  // blocks until this process holds the lock
    std::cout << name + " has the lock\n";
    std::this_thread::sleep_for(2s);  // the critical section
    std::cout << name + " is done\n";
  } catch (const memcachedlock::Error& error) {
    std::cerr << error.what() << '\n';
    return 1;
  }
}

// Prints:
// A is waiting
// A has the lock
// A is done
