#include <memcachedlock/locked_function.hpp>
int& count();
const memcachedlock::LockedFunction<const long&()> wrapped = memcachedlock::with_lock("key", count);
