#include <memcachedlock/implementation.hpp>
