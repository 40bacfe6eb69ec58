#include <iostream>
#include <memcachedlock/memcachedlock.hpp>
using namespace std::chrono_literals;

int main() {
  auto key_fn = [](const std::string& page) { return "pages/" + page; };  // names a call's lock
  auto write = [](const std::string& page) { std::cout << "writing " << page << '\n'; };
  auto locked_write = memcachedlock::with_lock(key_fn, write, /*timeout=*/30s, /*interval=*/50ms);
  locked_write("home");  // waits for the lock, calls write(), and releases the lock
}

// Prints:
// writing home
