// The cause of a loss that the command-line tool recognizes in an event.
#pragma once

#include "memcachedlock/detail/export.hpp"

namespace memcachedlock::detail {

inline constexpr const char* mixed_locks_advice =
    "another client holds the key with an ordinary lock; all users of a key must set the same "
    "LockOptions::majority";

}  // namespace memcachedlock::detail
