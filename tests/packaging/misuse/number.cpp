#include <memcachedlock/with_lock.hpp>
const auto wrapped = memcachedlock::with_lock([](int) { return "key"; }, [](int) { return 1; }, 30);
int result = wrapped(1);
