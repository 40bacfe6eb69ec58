#include <memcachedlock/with_lock.hpp>
const auto wrapped = memcachedlock::with_zlock<int>([] { return "key"; }, [] {}, memcachedlock::LockOptions{});
