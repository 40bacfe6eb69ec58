#include <atomic>
#include <iostream>
#include <memcachedlock/memcachedlock.hpp>

struct ConflictError {};
std::atomic<int> row;  // stands for a row in your database

int add_hit(const std::string& /*page*/) {  // an optimistic transaction: read, compute, commit
  int seen = row;
  if (!row.compare_exchange_strong(seen, seen + 1)) throw ConflictError();  // lost the race
  return seen + 1;
}

int main() {
  auto key_fn = [](const std::string& page) { return "pages/" + page; };  // returns the lock key
  auto count_hit = memcachedlock::with_zlock<ConflictError>(key_fn, add_hit);
  std::cout << count_hit("home") << '\n';  // runs under the lock, and retries after a conflict
}

// Prints:
// 1
