#include <memcachedlock/with_lock.hpp>
const auto wrapped = memcachedlock::with_lock("key", [] {}, {.max_attempts = 5});
