// DontLock: the exception that a key function throws to run a call without a lock.
#pragma once

#include "memcachedlock/detail/export.hpp"

namespace memcachedlock {

/// Throw this from a key function to run the call without a lock. Returning std::nullopt has the
/// same effect.
struct DontLock {};

}  // namespace memcachedlock
