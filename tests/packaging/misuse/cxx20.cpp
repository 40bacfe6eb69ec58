// flags: -std=c++20
#include <memcachedlock/memcachedlock.hpp>
