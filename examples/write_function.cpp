#include <cstdio>
#include <memcachedlock/memcachedlock.hpp>
#include <string>

using namespace std::chrono_literals;

struct ConflictError {};  // what your store throws when another transaction was faster
struct Page {
  std::string path;
  int hits = 0;
};
int count_hit(Page& page) { return ++page.hits; }  // your write function

int main() {
  const auto key_fn = [](const Page& page) { return page.path; };  // names the lock of a call
  const auto count =
      memcachedlock::with_lock(key_fn, count_hit, /*timeout=*/30s, /*interval=*/50ms);
  const auto count_in_store = memcachedlock::with_zlock<ConflictError>(key_fn, count_hit);
  Page page{"/index.html"};
  const int first = count(page);
  std::printf("%d, then %d\n", first, count_in_store(page));
}
