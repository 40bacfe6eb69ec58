// Checks the options of a lock.
#pragma once

#include "memcachedlock/observer.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock::detail {

/// Throws InvalidOption if a lock of this type can't have the options.
void check_options(const LockOptions& options, LockType type);

/// Throws the InvalidOption for a lock that is to have several slots and be shared.
[[noreturn]] void raise_shared_with_slots(int slots);

}  // namespace memcachedlock::detail
