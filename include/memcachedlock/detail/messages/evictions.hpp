// The remedy for a server that has evicted items.
#pragma once

#include "memcachedlock/detail/export.hpp"

namespace memcachedlock::detail {

inline constexpr const char* eviction_advice = "restart it with -M and dedicate it to locks";

}  // namespace memcachedlock::detail
