#include "self_wait.hpp"

#include <new>
#include <vector>

#include "../platform/thread_identity.hpp"

namespace memcachedlock::detail {

namespace {

// If this is false, own_provisional_leases() skips scanning the thread's leases, of which there may
// be thousands.
thread_local bool may_have_provisional_lease = false;

/// Returns the lease that `item` refers to, or null if it was destroyed or is being released in the
/// background, during which it still counts as held.
std::shared_ptr<KeyLease> unreleased_lease(const ThreadObjects::value_type& item) noexcept {
  auto lease = std::static_pointer_cast<KeyLease>(item.object.lock());
  if (lease && lease->self_wait.holder == KeyLease::SelfWait::Holder::none) return nullptr;
  return lease;
}

bool is_with_acquiring_thread(const KeyLease& lease) noexcept {
  return lease.self_wait.holder == KeyLease::SelfWait::Holder::acquiring_thread;
}

/// Calls `visit` for each of the calling thread's leases on locks other than `wanted_lock`, in
/// acquisition order.
template <class F>
void for_each_other_own_lease(const LockSpec& wanted_lock, const F& visit) {
  const ThreadObjects* const leases = objects_of_this_thread(ThreadObjectKind::lease);
  if (leases == nullptr) return;
  for (const auto& item : *leases) {
    const auto lease = unreleased_lease(item);
    if (lease && !lease->spec().is_same_lock(wanted_lock)) visit(lease);
  }
}

}  // namespace

/// A lease cannot be removed from the thread's list when it is released, because another thread may
/// release it. Destroyed leases are therefore pruned here whenever the list reaches its capacity.
void register_thread_lease(const std::shared_ptr<KeyLease>& lease) noexcept try {
  ThreadObjects* const leases = objects_of_this_thread(ThreadObjectKind::lease);
  if (leases == nullptr) return;
  if (leases->size() == leases->capacity()) {
    std::erase_if(*leases, [](const auto& item) { return item.object.expired(); });
    leases->reserve(2 * leases->size());
  }
  leases->push_back({lease->spec().lock_hash(), lease});
  if (lease->renewal_policy().is_provisional()) may_have_provisional_lease = true;
} catch (const std::bad_alloc&) {
  // Dropping the lease from the list is safe, because mutual exclusion does not depend on the list.
}

std::shared_ptr<KeyLease> find_blocking_own_lease(const LockSpec& wanted_lock) noexcept {
  const ThreadObjects* const leases = objects_of_this_thread(ThreadObjectKind::lease);
  if (leases == nullptr) return nullptr;
  for (const auto& item : *leases) {
    if (item.hash != wanted_lock.lock_hash()) continue;
    auto lease = unreleased_lease(item);
    if (!lease || !is_with_acquiring_thread(*lease) || !lease->spec().is_same_lock(wanted_lock) ||
        !lease->is_held())
      continue;
    if (lease->spec().capacity == exclusive || wanted_lock.options.slots == 1) return lease;
  }
  return nullptr;
}

std::shared_ptr<KeyLease> newest_own_lease_on_other_lock(const LockSpec& wanted_lock) noexcept {
  std::shared_ptr<KeyLease> newest_lease;
  for_each_other_own_lease(wanted_lock, [&](const auto& lease) {
    if (lease->is_held()) newest_lease = lease;
  });
  return newest_lease;
}

std::vector<std::shared_ptr<KeyLease>> leases_acquired_by_thread() {
  const ThreadObjects* const leases = objects_of_this_thread(ThreadObjectKind::lease);
  if (leases == nullptr) return {};
  std::vector<std::shared_ptr<KeyLease>> held_leases;
  for (const auto& item : *leases) {
    auto lease = unreleased_lease(item);
    if (lease && lease->is_held()) held_leases.push_back(std::move(lease));
  }
  return held_leases;
}

std::vector<std::shared_ptr<KeyLease>> own_leases() {
  auto leases = leases_acquired_by_thread();
  std::erase_if(leases, [](const auto& item) { return !is_with_acquiring_thread(*item); });
  return leases;
}

std::vector<std::shared_ptr<KeyLease>> own_provisional_leases() {
  if (!may_have_provisional_lease) return {};
  auto leases = own_leases();
  std::erase_if(leases, [](const auto& item) {
    return !item->renewal_policy().is_provisional_and_growing();
  });
  may_have_provisional_lease = !leases.empty();
  return leases;
}

void record_wait_as_loss_cause(const LockSpec& wanted_lock, Clock::duration waited) noexcept {
  for_each_other_own_lease(wanted_lock, [&](const auto& lease) {
    if (lease->renewal_policy().has_auto_renewal()) return;
    const bool has_expired_during_wait =
        lease->is_nearly_expired() && Clock::now() - waited < lease->loss_deadline();
    if (!has_expired_during_wait && waited < lease->renewal_policy().length() / 2) return;
    lease->known_loss_cause =
        "the thread was waiting for another lock during the lease; if that was a deadlock, lock "
        "keys in the same order or all in one call, and otherwise increase the lease duration "
        "(timeout)";
  });
}

const char* self_wait_advice(const KeyLease& own_lease, const LockSpec& wanted_lock) noexcept {
  if (own_lease.spec().allows_reentry_as(wanted_lock)) {
    return "a nested call makes the thread wait for itself; use with_rlock or an RLock for both "
           "calls, with the same owner, unless the calls are separate fibers, coroutines or tasks, "
           "which would then hold the lock concurrently";
  }
  return "a nested call makes the thread wait for itself; lock exclusively from the start with "
         "with_rlock or an RLock, unless the calls are separate fibers, coroutines or tasks, which "
         "would then hold the lock concurrently";
}

}  // namespace memcachedlock::detail
