#include <memcachedlock/with_lock.hpp>
using namespace std::chrono_literals;
const auto wrapped =
    memcachedlock::with_lock([](int) { return "key"; }, [](int) { return 1; }, 1.5s);
int result = wrapped(1);
