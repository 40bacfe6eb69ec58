#include <memcachedlock/with_lock.hpp>
void save(int id);
void save(const char* path);
const auto wrapped = memcachedlock::with_lock("key", save);
