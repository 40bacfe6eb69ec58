#include "reentry_table.hpp"

#include <fmt/format.h>

#include <cassert>

#include "../entry/renewal_threads.hpp"
#include "../lease/single_lease.hpp"
#include "../platform/process.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

namespace {

/// Releases a reserved lease that was dropped from the table, typically because its owner has
/// acquired the lock again. The destructor sends the request, which must not run under the shard's
/// mutex, so declare this object before locking that mutex.
class DisplacedReservation {
 public:
  DisplacedReservation() = default;
  ~DisplacedReservation() {
    if (lease_) lease_->remove_now();
  }
  DisplacedReservation(const DisplacedReservation&) = delete;
  DisplacedReservation& operator=(const DisplacedReservation&) = delete;
  void replace(std::shared_ptr<KeyLease>& entry, const std::shared_ptr<KeyLease>& next) {
    if (entry && entry != next && entry->reentry.hold_count == 0) lease_ = entry;
    entry = next;
  }
  void add(const std::shared_ptr<KeyLease>& lease) { lease_ = lease; }

 private:
  std::shared_ptr<KeyLease> lease_;
};

/// The downcast is safe because LockCore::reserve() rejects majority locks.
SingleLease& as_single_lease(KeyLease& lease) {
  assert(!lease.spec().is_majority());
  return static_cast<SingleLease&>(lease);
}

/// Throws WouldDeadlock or SlotsDiffer, for an owner that tries to reenter a lock in an
/// incompatible mode (for example, exclusive inside shared).
[[noreturn]] void raise_incompatible_reentry(const RoutedLock& held_at, const LockSpec& wanted) {
  const LockSpec& held = *held_at;
  const std::string& key = wanted.key.text();
  const std::string& server = held_at.server().name();
  if (wanted.capacity == exclusive) {
    throw WouldDeadlock(fmt::format("\"{}\" is already held {} by the same owner, so an exclusive "
                                    "acquire would wait for itself; release it first",
                                    key, mode_text(held.capacity)),
                        key, server);
  }
  throw SlotsDiffer(
      fmt::format("\"{}\" is already held {} by the same owner, so it cannot be acquired {}", key,
                  mode_text(held.capacity), mode_text(wanted.capacity)),
      slots_of(wanted.capacity), slots_of(held.capacity), key, server);
}

}  // namespace

LeaseLost enclosing_lease_lost_error(const RoutedLock& lock) {
  LeaseLost error(fmt::format("the lease on \"{}\" was lost further out, in an enclosing lock; "
                              "release all nesting levels before acquiring it again",
                              lock->key.text()),
                  lock->key.text(), lock.server().name());
  return error;
}

ReentryTable& ReentryTable::instance() {
  static constinit PerProcessForever<ReentryTable> owners;
  return owners.get();
}

ReentryTable::EnterResult ReentryTable::enter(const LockSpec& spec, const OwnerId& owner) {
  const OwnerAndLockView name(spec, owner);
  Shard& table_shard = shard(name);
  const MutexLock lock(table_shard.mutex);
  const auto found = table_shard.leases.find(name);
  if (found == table_shard.leases.end()) return {};
  const std::shared_ptr<KeyLease>& lease = found->second;
  if (lease->reentry.is_resuming) return {.is_busy = true};
  if (lease->reentry.hold_count == 0) {
    if (lease->state() != KeyLease::State::reserved) return {};
    lease->reentry.hold_count = 1;
    lease->reentry.is_resuming = true;
    return {.lease = lease, .is_reserved = true};
  }
  if (!lease->is_held()) return {.lease = lease, .is_lost = true};
  if (!lease->spec().allows_reentry_as(spec))
    raise_incompatible_reentry(lease->routed_lock(), spec);
  ++lease->reentry.hold_count;
  return {.lease = lease};
}

void ReentryTable::abort_resume(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease) {
  const OwnerAndLockView name(lease->spec(), owner);
  Shard& table_shard = shard(name);
  DisplacedReservation displaced;
  const MutexLock lock(table_shard.mutex);
  lease->reentry.is_resuming = false;
  assert(lease->reentry.hold_count > 0);
  if (--lease->reentry.hold_count > 0) return;
  const auto found = table_shard.leases.find(name);
  const bool is_in_table = found != table_shard.leases.end() && found->second == lease;
  if (lease->state() != KeyLease::State::reserved) {
    if (is_in_table) table_shard.leases.erase(found);
  } else if (!is_in_table) {
    displaced.add(lease);
  }
}

bool ReentryTable::has(const LockSpec& spec, const OwnerId& owner) {
  const OwnerAndLockView name(spec, owner);
  Shard& table_shard = shard(name);
  const MutexLock lock(table_shard.mutex);
  return table_shard.leases.contains(name);
}

std::vector<std::shared_ptr<KeyLease>> ReentryTable::leases_of(const OwnerId& owner) {
  std::vector<std::shared_ptr<KeyLease>> leases;
  for (Shard& table_shard : shards_) {
    const MutexLock lock(table_shard.mutex);
    for (const auto& [name, lease] : table_shard.leases) {
      const bool is_of_owner = name.number == owner.number() && name.owner == owner.name();
      if (is_of_owner && lease->reentry.hold_count > 0) leases.push_back(lease);
    }
  }
  return leases;
}

bool ReentryTable::is_abandoned(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease) {
  const OwnerAndLockView name(lease->spec(), owner);
  Shard& table_shard = shard(name);
  const MutexLock lock(table_shard.mutex);
  const auto found = table_shard.leases.find(name);
  const bool is_in_table = found != table_shard.leases.end() && found->second == lease;
  return !is_in_table && lease->reentry.hold_count == 0 && !lease->reentry.is_resuming;
}

std::shared_ptr<KeyLease> ReentryTable::put(const OwnerId& owner,
                                            const std::shared_ptr<KeyLease>& lease) {
  const OwnerAndLockView name(lease->spec(), owner);
  Shard& table_shard = shard(name);
  DisplacedReservation displaced;
  const MutexLock lock(table_shard.mutex);
  auto found = table_shard.leases.find(name);
  if (found == table_shard.leases.end()) {
    OwnerAndLock stored_name{lease->routed_lock().spec(), name.number, std::string(name.owner)};
    found = table_shard.leases.emplace(std::move(stored_name), nullptr).first;
  }
  std::shared_ptr<KeyLease>& entry = found->second;
  if (std::exchange(lease->reentry.is_resuming, false)) {
    // The lease is a resumed reservation, for which enter() has already incremented the hold count.
    // Do not reset the count, because other threads of the owner may have reentered the lease
    // since.
    if (entry == lease) return entry;
    --lease->reentry.hold_count;
  }
  if (entry == nullptr || entry->reentry.hold_count == 0 || !entry->is_held())
    displaced.replace(entry, lease);
  ++entry->reentry.hold_count;
  return entry;
}

bool ReentryTable::leave(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease,
                         ReleaseMode intent) {
  const OwnerAndLockView name(lease->spec(), owner);
  Shard& table_shard = shard(name);
  const MutexLock lock(table_shard.mutex);
  assert(lease->reentry.hold_count > 0);
  if (--lease->reentry.hold_count > 0) return false;
  const auto found = table_shard.leases.find(name);
  if (intent == ReleaseMode::to_release && found != table_shard.leases.end() &&
      found->second == lease)
    table_shard.leases.erase(found);
  return true;
}

void ReentryTable::forget(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease) {
  const OwnerAndLockView name(lease->spec(), owner);
  Shard& table_shard = shard(name);
  const MutexLock lock(table_shard.mutex);
  const auto found = table_shard.leases.find(name);
  if (found != table_shard.leases.end() && found->second == lease &&
      lease->reentry.hold_count == 0) {
    table_shard.leases.erase(found);
  }
}

void ReentryTable::drop_reservation(const LockSpec& spec, const OwnerId& owner) {
  const OwnerAndLockView name(spec, owner);
  Shard& table_shard = shard(name);
  const auto breaker_scope = spec.breaker_scope();
  DisplacedReservation displaced;
  const MutexLock lock(table_shard.mutex);
  const auto found = table_shard.leases.find(name);
  if (found == table_shard.leases.end() || found->second->reentry.hold_count > 0) return;
  displaced.add(found->second);
  table_shard.leases.erase(found);
}

std::shared_ptr<KeyLease> resume_reservation(const LockSpec& wanted, const OwnerId& owner,
                                             const std::shared_ptr<KeyLease>& reserved) {
  ReentryTable& table = ReentryTable::instance();
  bool is_resumed = false;
  std::shared_ptr<KeyLease> current;
  try {
    if (wanted.options.renew) prepare_renewal(reserved->routed_lock());
    if (reserved->spec().allows_reentry_as(wanted)) {
      is_resumed = as_single_lease(*reserved).resume(wanted.options.timeout);
    } else {
      reserved->remove_now();
    }
    if (is_resumed) current = table.put(owner, reserved);
  } catch (...) {
    table.abort_resume(owner, reserved);
    if (is_resumed) reserved->remove_async();
    throw;
  }
  if (!is_resumed) {
    table.abort_resume(owner, reserved);
    return nullptr;
  }
  // Another thread of the owner may have acquired the lock meanwhile.
  if (current != reserved) reserved->remove_now();
  return current;
}

void reserve_for_owner(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease,
                       std::chrono::milliseconds time) {
  std::function<void()> forget;
  try {
    forget = [owner, weak_lease = std::weak_ptr(lease)] {
      if (const auto lapsed = weak_lease.lock()) ReentryTable::instance().forget(owner, lapsed);
    };
  } catch (const std::bad_alloc&) {
    // The owner has released its last hold, so nobody else would release the lease.
    lease->remove_async();
    return ReentryTable::instance().forget(owner, lease);
  }
  if (as_single_lease(*lease).reserve(time, std::move(forget))) {
    // If another thread of the owner has acquired the lock meanwhile, the owner will reenter that
    // lease, so this reservation would never be resumed.
    if (ReentryTable::instance().is_abandoned(owner, lease)) lease->remove_now();
    return;
  }
  ReentryTable::instance().forget(owner, lease);
}

}  // namespace memcachedlock::detail
