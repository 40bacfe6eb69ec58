// Validates the keys and options of a lock object, and creates its LockKeys.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "lock_hold.hpp"

namespace memcachedlock::detail {

/// Creates the LockKeys of a Lock, RLock or ZLock. Throws InvalidKey or InvalidOption.
[[nodiscard]] std::shared_ptr<const LockKeys> make_single_lock_keys(
    std::shared_ptr<Cluster> cluster, std::string_view key, const LockOptions& options,
    LockType type, FirstLease first_lease);
/// Creates the LockKeys of a LockSet, without duplicates. Throws InvalidKey or
/// InvalidOption.
[[nodiscard]] std::shared_ptr<const LockKeys> make_key_set(const std::shared_ptr<Cluster>& cluster,
                                                           std::vector<std::string> keys,
                                                           const LockOptions& options,
                                                           LockType type, FirstLease first_lease);

}  // namespace memcachedlock::detail
