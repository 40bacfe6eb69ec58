#include "memcachedlock/lock_set.hpp"

#include <algorithm>
#include <utility>

#include "../platform/thread_identity.hpp"
#include "lock_core.hpp"
#include "make_keys.hpp"
#include "set_lease.hpp"

namespace memcachedlock {

LockSet::LockSet(const MemcachedClient& client, std::vector<std::string> keys,
                 const LockOptions& options, LockType type, detail::FirstLease first_lease)
    : LockBase(detail::make_key_set(client.cluster_, std::move(keys), options, type, first_lease)) {
}

const std::vector<std::string>& LockSet::keys() const { return core().keys()->listed_keys; }

const std::vector<std::string>& LockSet::lost_keys() const {
  return core().holds().lost_keys(*core().keys(), detail::existing_thread_token());
}

FencingToken LockSet::fencing_token(std::string_view key) const {
  if (!std::ranges::contains(keys(), key)) detail::throw_unknown_key(key);
  return lease().fencing_token(key);
}

}  // namespace memcachedlock
