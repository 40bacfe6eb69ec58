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
  void replace(std::shared_ptr<KeyLease>& table_slot, const std::shared_ptr<KeyLease>& new_lease) {
    if (table_slot && table_slot != new_lease && table_slot->reentry.hold_count == 0)
      lease_ = table_slot;
    table_slot = new_lease;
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
[[noreturn]] void throw_incompatible_reentry(const RoutedLock& held_lock,
                                             const LockSpec& wanted_spec) {
  const LockSpec& held_spec = *held_lock;
  const std::string& key = wanted_spec.key.text();
  const std::string& server = held_lock.server().name();
  if (wanted_spec.capacity == exclusive) {
    throw WouldDeadlock(fmt::format("\"{}\" is already held {} by the same owner, so an exclusive "
                                    "acquire would wait for itself; release it first",
                                    key, mode_text(held_spec.capacity)),
                        key, server);
  }
  throw SlotsDiffer(
      fmt::format("\"{}\" is already held {} by the same owner, so it cannot be acquired {}", key,
                  mode_text(held_spec.capacity), mode_text(wanted_spec.capacity)),
      slots_of(wanted_spec.capacity), slots_of(held_spec.capacity), key, server);
}

}  // namespace

LeaseLost enclosing_lease_lost_error(const RoutedLock& lock) {
  LeaseLost error(
      fmt::format("the lease on \"{}\" was lost further out, in an enclosing lock; "
                  "release all nesting levels before acquiring it again; {}{}",
                  lock->key.text(), missed_unlock_advice, scope_suffix(lock->options.scope)),
      lock->key.text(), lock.server().name());
  return error;
}

ReentryTable& ReentryTable::instance() {
  static constinit PerProcessForever<ReentryTable> table;
  return table.get();
}

ReentryTable::EnterResult ReentryTable::enter(const LockSpec& spec, const OwnerId& owner) {
  const OwnerAndLockView table_key(spec, owner);
  Shard& table_shard = shard(table_key);
  const MutexLock lock(table_shard.mutex);
  const auto found = table_shard.leases.find(table_key);
  if (found == table_shard.leases.end()) return {};
  const std::shared_ptr<KeyLease>& lease = found->second;
  if (lease->reentry.is_resuming_reservation) return {.is_busy = true};
  if (lease->reentry.hold_count == 0) {
    if (lease->state() != KeyLease::State::reserved) return {};
    lease->reentry.hold_count = 1;
    lease->reentry.is_resuming_reservation = true;
    return {.lease = lease, .is_reserved = true};
  }
  if (!lease->is_held()) return {.lease = lease, .is_lost = true};
  if (!lease->spec().allows_reentry_as(spec))
    throw_incompatible_reentry(lease->routed_lock(), spec);
  ++lease->reentry.hold_count;
  return {.lease = lease};
}

void ReentryTable::abort_resume(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease) {
  const OwnerAndLockView table_key(lease->spec(), owner);
  Shard& table_shard = shard(table_key);
  DisplacedReservation displaced_reservation;
  const MutexLock lock(table_shard.mutex);
  lease->reentry.is_resuming_reservation = false;
  assert(lease->reentry.hold_count > 0);
  if (--lease->reentry.hold_count > 0) return;
  const auto found = table_shard.leases.find(table_key);
  const bool is_in_table = found != table_shard.leases.end() && found->second == lease;
  if (lease->state() != KeyLease::State::reserved) {
    if (is_in_table) table_shard.leases.erase(found);
  } else if (!is_in_table) {
    displaced_reservation.add(lease);
  }
}

bool ReentryTable::has(const LockSpec& spec, const OwnerId& owner) {
  const OwnerAndLockView table_key(spec, owner);
  Shard& table_shard = shard(table_key);
  const MutexLock lock(table_shard.mutex);
  return table_shard.leases.contains(table_key);
}

std::vector<std::shared_ptr<KeyLease>> ReentryTable::leases_of(const OwnerId& owner) {
  std::vector<std::shared_ptr<KeyLease>> leases;
  for (Shard& table_shard : shards_) {
    const MutexLock lock(table_shard.mutex);
    for (const auto& [table_key, lease] : table_shard.leases) {
      const bool belongs_to_owner =
          table_key.owner_number == owner_number(owner) && table_key.owner == owner.name();
      if (belongs_to_owner && lease->reentry.hold_count > 0) leases.push_back(lease);
    }
  }
  return leases;
}

bool ReentryTable::is_unused_and_unregistered(const OwnerId& owner,
                                              const std::shared_ptr<KeyLease>& lease) {
  const OwnerAndLockView table_key(lease->spec(), owner);
  Shard& table_shard = shard(table_key);
  const MutexLock lock(table_shard.mutex);
  const auto found = table_shard.leases.find(table_key);
  const bool is_in_table = found != table_shard.leases.end() && found->second == lease;
  return !is_in_table && lease->reentry.hold_count == 0 && !lease->reentry.is_resuming_reservation;
}

std::shared_ptr<KeyLease> ReentryTable::put(const OwnerId& owner,
                                            const std::shared_ptr<KeyLease>& lease) {
  const OwnerAndLockView table_key(lease->spec(), owner);
  Shard& table_shard = shard(table_key);
  DisplacedReservation displaced_reservation;
  const MutexLock lock(table_shard.mutex);
  auto found = table_shard.leases.find(table_key);
  if (found == table_shard.leases.end()) {
    OwnerAndLock stored_key{lease->routed_lock().spec(), table_key.owner_number,
                            std::string(table_key.owner)};
    found = table_shard.leases.emplace(std::move(stored_key), nullptr).first;
  }
  std::shared_ptr<KeyLease>& table_slot = found->second;
  if (std::exchange(lease->reentry.is_resuming_reservation, false)) {
    // The lease is a resumed reservation, for which enter() has already incremented the hold count.
    // Do not reset the count, because other threads of the owner may have reentered the lease
    // since.
    if (table_slot == lease) return table_slot;
    --lease->reentry.hold_count;
  }
  if (table_slot == nullptr || table_slot->reentry.hold_count == 0 || !table_slot->is_held())
    displaced_reservation.replace(table_slot, lease);
  ++table_slot->reentry.hold_count;
  return table_slot;
}

bool ReentryTable::leave(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease,
                         ReleaseMode release_mode) {
  const OwnerAndLockView table_key(lease->spec(), owner);
  Shard& table_shard = shard(table_key);
  const MutexLock lock(table_shard.mutex);
  assert(lease->reentry.hold_count > 0);
  if (--lease->reentry.hold_count > 0) return false;
  const auto found = table_shard.leases.find(table_key);
  if (release_mode == ReleaseMode::to_release && found != table_shard.leases.end() &&
      found->second == lease)
    table_shard.leases.erase(found);
  return true;
}

void ReentryTable::forget(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease) {
  const OwnerAndLockView table_key(lease->spec(), owner);
  Shard& table_shard = shard(table_key);
  const MutexLock lock(table_shard.mutex);
  const auto found = table_shard.leases.find(table_key);
  if (found != table_shard.leases.end() && found->second == lease &&
      lease->reentry.hold_count == 0) {
    table_shard.leases.erase(found);
  }
}

void ReentryTable::drop_reservation(const LockSpec& spec, const OwnerId& owner) {
  const OwnerAndLockView table_key(spec, owner);
  Shard& table_shard = shard(table_key);
  const auto breaker_scope = spec.breaker_scope();
  DisplacedReservation displaced_reservation;
  const MutexLock lock(table_shard.mutex);
  const auto found = table_shard.leases.find(table_key);
  if (found == table_shard.leases.end() || found->second->reentry.hold_count > 0) return;
  displaced_reservation.add(found->second);
  table_shard.leases.erase(found);
}

std::shared_ptr<KeyLease> resume_reservation(const LockSpec& wanted_spec, const OwnerId& owner,
                                             const std::shared_ptr<KeyLease>& reserved_lease) {
  ReentryTable& table = ReentryTable::instance();
  bool is_resumed = false;
  std::shared_ptr<KeyLease> registered_lease;
  try {
    if (wanted_spec.options.renew) prepare_renewal(reserved_lease->routed_lock());
    if (reserved_lease->spec().allows_reentry_as(wanted_spec)) {
      is_resumed =
          as_single_lease(*reserved_lease).reservation().resume(wanted_spec.options.timeout);
    } else {
      reserved_lease->remove_now();
    }
    if (is_resumed) registered_lease = table.put(owner, reserved_lease);
  } catch (...) {
    table.abort_resume(owner, reserved_lease);
    if (is_resumed) reserved_lease->remove_async();
    throw;
  }
  if (!is_resumed) {
    table.abort_resume(owner, reserved_lease);
    return nullptr;
  }
  // Another thread of the owner may have acquired the lock meanwhile.
  if (registered_lease != reserved_lease) reserved_lease->remove_now();
  return registered_lease;
}

void reserve_for_owner(const OwnerId& owner, const std::shared_ptr<KeyLease>& lease,
                       std::chrono::milliseconds time) {
  std::function<void()> forget;
  try {
    forget = [owner, weak_lease = std::weak_ptr(lease)] {
      if (const auto ended_lease = weak_lease.lock())
        ReentryTable::instance().forget(owner, ended_lease);
    };
  } catch (const std::bad_alloc&) {
    // The owner has released its last hold, so nobody else would release the lease.
    lease->remove_async();
    return ReentryTable::instance().forget(owner, lease);
  }
  if (as_single_lease(*lease).reservation().reserve(time, std::move(forget))) {
    // Another thread of the owner may have acquired the lock meanwhile and replaced this lease in
    // the table. Nobody could then use the reservation, so release it.
    if (ReentryTable::instance().is_unused_and_unregistered(owner, lease)) lease->remove_now();
    return;
  }
  ReentryTable::instance().forget(owner, lease);
}

}  // namespace memcachedlock::detail
