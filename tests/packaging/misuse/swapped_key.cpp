#include <memcachedlock/with_lock.hpp>
const auto wrapped = memcachedlock::with_lock([] {}, "key");
