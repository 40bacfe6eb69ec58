#include <memcachedlock/with_lock.hpp>
const memcachedlock::MemcachedClient client("localhost");
const auto wrapped = memcachedlock::with_zlock<int>(client, [] { return "key"; }, [] {}, std::chrono::seconds(30), 0.05);
