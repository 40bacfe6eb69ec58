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
    std::erase_if(*leases, [](const auto& one) { return one.expired(); });
    leases->reserve(2 * leases->size());
  }
  leases->emplace_back(lease);
} catch (const std::bad_alloc&) {  // only a warning depends on it
}

std::shared_ptr<KeyLease> own_lease_that_blocks(const LockSpec& wanted) noexcept {
  const ThreadBelongings* const leases = belongings_of_this_thread();
  if (leases == nullptr) return nullptr;
  Capacity held = 0;
  for (const auto& one : *leases) {
    auto lease = std::static_pointer_cast<KeyLease>(one.lock());
    if (!lease || !lease->self_wait.is_possible || !lease->spec().is_same_lock(wanted) ||
        !lease->is_held())
      continue;
    if (lease->spec().capacity == exclusive || ++held == wanted.capacity) return lease;
  }
  return nullptr;
}

}  // namespace memcachedlock::detail
