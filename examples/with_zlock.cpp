// with_zlock in front of a store whose commit throws a conflict if another writer was faster.
#include <cstdio>
#include <map>
#include <string>

#include "memcachedlock/memcachedlock.hpp"

namespace {

struct ConflictError {};

/// A store of counters. Before its first commit, code without a lock changes the counter.
class Store {
 public:
  int read(const std::string& page) { return hits_[page]; }
  void commit(const std::string& page, int seen, int hits) {
    if (++attempts == 1) ++hits_[page];
    if (hits_[page] != seen) throw ConflictError();
    hits_[page] = hits;
  }
  int attempts = 0;

 private:
  std::map<std::string, int> hits_;
};

}  // namespace

int main() {
  Store store;
  auto key_fn = [](const std::string& page) { return "pages/" + page; };
  auto add_hit = [&](const std::string& page) {
    const int hits = store.read(page);
    store.commit(page, hits, hits + 1);  // throws ConflictError if another writer committed first
  };
  auto count_hit = memcachedlock::with_zlock<ConflictError>(key_fn, add_hit);
  count_hit("home");  // retries after a conflict, and runs unlocked if memcached is down
  std::printf("%d hits after %d attempts\n", store.read("home"), store.attempts);
}

// Prints:
// 2 hits after 2 attempts
