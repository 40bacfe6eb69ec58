#include <memcachedlock/with_lock.hpp>
struct Pages {
  void save(int id);
};
int main() { memcachedlock::with_lock("key", &Pages::save)(1); }
