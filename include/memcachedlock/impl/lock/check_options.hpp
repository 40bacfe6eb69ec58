// Validation of LockOptions.
#pragma once

#include "memcachedlock/observer.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock::detail {

/// Throws InvalidOption if the options are not valid for a lock of this type.
void check_options(const LockOptions& options, LockType type);

/// Throws the InvalidOption that rejects shared mode for a lock with several slots.
[[noreturn]] void reject_shared_mode_with_slots(int slots);

}  // namespace memcachedlock::detail
