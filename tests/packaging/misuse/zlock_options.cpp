#include <memcachedlock/with_lock.hpp>
const memcachedlock::MemcachedClient client("localhost");
const auto wrapped = memcachedlock::with_rlock(client, [] { return "key"; }, [] {}, memcachedlock::ZLockOptions{});
