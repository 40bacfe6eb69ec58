#include <iostream>
#include <memcachedlock/memcachedlock.hpp>

int main() {
  auto key_fn = [](const std::string& page) { return "pages/" + page; };  // returns the lock key
  auto write = [](const std::string& page) { std::cout << "writing " << page << '\n'; };
  auto locked_write = memcachedlock::with_lock(key_fn, write);
  locked_write("home");  // acquires "pages/home", calls write(), and releases the lock
}

// Prints:
// writing home
