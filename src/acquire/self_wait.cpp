#include "self_wait.hpp"

#include <new>
#include <vector>

#include "../platform/thread_identity.hpp"

namespace memcachedlock::detail {

/// A release does not touch the list, because any thread may make it. So leases that are gone are
/// removed here, whenever the list is full.
void note_own_lease(const std::shared_ptr<KeyLease>& lease) noexcept try {
  ThreadBelongings* const leases = belongings_of_this_thread();
  if (leases == nullptr) return;
  if (leases->size() == leases->capacity()) {
    std::erase_if(*leases, [](const auto& one) { return one.object.expired(); });
    leases->reserve(2 * leases->size());
  }
  leases->push_back({lease->spec().lock_hash(), lease});
} catch (const std::bad_alloc&) {  // only a warning depends on it
}

std::shared_ptr<KeyLease> own_lease_that_blocks(const LockSpec& wanted) noexcept {
  const ThreadBelongings* const leases = belongings_of_this_thread();
  if (leases == nullptr) return nullptr;
  for (const auto& one : *leases) {
    if (one.hash != wanted.lock_hash()) continue;
    auto lease = std::static_pointer_cast<KeyLease>(one.object.lock());
    if (!lease || !lease->self_wait.is_possible || !lease->spec().is_same_lock(wanted) ||
        !lease->is_held())
      continue;
    if (lease->spec().capacity == exclusive || wanted.options.slots == 1) return lease;
  }
  return nullptr;
}

const char* self_wait_advice(const KeyLease& own, const LockSpec& wanted) noexcept {
  return own.spec().covers(wanted) ? "a nested call makes the thread wait for itself; use "
                                     "with_rlock, or an RLock, for both calls"
                                   : "a nested call makes the thread wait for itself; lock "
                                     "exclusively from the beginning, by with_rlock or an RLock";
}

}  // namespace memcachedlock::detail
