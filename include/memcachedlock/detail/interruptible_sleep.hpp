// A sleep that a stop request ends, and that does not depend on the wall clock.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <chrono>
#include <stop_token>

namespace memcachedlock::detail {

/// Sleeps for `time`, or until `stop` is requested.
MEMCACHEDLOCK_EXPORT void interruptible_sleep(const std::stop_token& stop,
                                              std::chrono::nanoseconds time);

}  // namespace memcachedlock::detail
