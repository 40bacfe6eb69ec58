// A ZLock runs a function under its lock, and runs it again after a conflict.
#include <cstdio>

#include "memcachedlock/memcachedlock.hpp"

struct ConflictError {};  // what your store throws when another transaction was faster

int main() {
  const auto client = memcachedlock::MemcachedClient::from_environment();
  memcachedlock::ZLock<ConflictError> lock(client, "pages/home");
  int runs = 0;
  lock.run([&](const memcachedlock::Lease& /*lease*/, bool /*last*/) {
    if (++runs == 1) throw ConflictError();  // your transaction goes here
  });
  std::printf("committed after %d runs\n", runs);
}

// Prints:
// committed after 2 runs
