#include <memcachedlock/with_lock.hpp>
constexpr std::chrono::seconds time_limit{3};
const auto wrapped = memcachedlock::with_lock(
    "key", [] {}, {time_limit}, time_limit);
