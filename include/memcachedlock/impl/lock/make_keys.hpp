// Checks the keys and options of a lock object, and makes its LockKeys.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "lock_hold.hpp"

namespace memcachedlock::detail {

/// Makes the keys of a Lock, RLock or ZLock. Throws InvalidKey, InvalidOption.
[[nodiscard]] std::shared_ptr<const LockKeys> make_key(std::shared_ptr<Cluster> cluster,
                                                       std::string_view key,
                                                       const LockOptions& options, LockType type,
                                                       FirstLease first_lease);
/// Makes the keys of a LockSet, and removes from `keys` those that are given twice. Throws as
/// above.
[[nodiscard]] std::shared_ptr<const LockKeys> make_key_set(const std::shared_ptr<Cluster>& cluster,
                                                           std::vector<std::string>& keys,
                                                           const LockOptions& options,
                                                           LockType type, FirstLease first_lease);

}  // namespace memcachedlock::detail
