#include <memcachedlock/locked_function.hpp>
struct Pages {
  void save(int id);
};
const memcachedlock::LockedFunction<void(int)> save = memcachedlock::with_lock("key", &Pages::save);
