#include "lease/reentry_table.hpp"

#include <fmt/format.h>

#include "entry/renewal_threads.hpp"
#include "memcachedlock/error.hpp"
#include "platform/process.hpp"

namespace memcachedlock::detail {

namespace {

/// A reservation that its owner will not resume, because the owner has acquired the lock anew. The
/// destructor gives it back by a request. So the object is made before the mutex is locked.
class Displaced {
 public:
  Displaced() = default;
  ~Displaced() {
    if (holding_) holding_->remove_now();
  }
  Displaced(const Displaced&) = delete;
  Displaced& operator=(const Displaced&) = delete;
  void by(std::shared_ptr<SingleLease>& entry, const std::shared_ptr<SingleLease>& next) {
    if (entry && entry != next && entry->holds == 0) holding_ = entry;
    entry = next;
  }
  void add(const std::shared_ptr<SingleLease>& holding) { holding_ = holding; }

 private:
  std::shared_ptr<SingleLease> holding_;
};

}  // namespace

void raise_not_covered(const LockAt& held_at, const LockSpec& wanted) {
  const LockSpec& held = *held_at;
  const std::string& key = wanted.key.text();
  const std::string& server = held_at.server().name();
  if (wanted.capacity == exclusive) {
    throw WouldDeadlock(fmt::format("\"{}\" is already held {} by the same owner, so an exclusive "
                                    "acquire would wait for itself; release it first",
                                    key, mode_text(held.capacity)),
                        key, server);
  }
  throw SlotsDiffer(fmt::format("\"{}\" is already held {} by the same owner, and wanted {}", key,
                                mode_text(held.capacity), mode_text(wanted.capacity)),
                    slots_of(wanted.capacity), slots_of(held.capacity), key, server);
}

LeaseLost lost_further_out(const LockAt& lock) {
  LeaseLost error(fmt::format("the lease of \"{}\" was lost further out; leave all its levels "
                              "before taking it again",
                              lock->key.text()),
                  lock->key.text(), lock.server().name());
  return error;
}

ReentryTable& ReentryTable::instance() {
  static constinit PerProcessForever<ReentryTable> owners;
  return owners.get();
}

ReentryTable::Entered ReentryTable::enter(const LockSpec& spec, const OwnerId& owner) {
  const NameView name(spec, owner);
  Shard& part = shard(name);
  const MutexLock lock(part.mutex);
  const auto found = part.inside.find(name);
  if (found == part.inside.end()) return {};
  const std::shared_ptr<SingleLease>& holding = found->second;
  if (holding->is_resuming) return {nullptr, false, true};
  if (holding->holds == 0) {
    if (!holding->is_reserved()) return {};
    holding->holds = 1;
    holding->is_resuming = true;
    return {holding, true, false};
  }
  if (!holding->owns()) return {holding, false, false, true};
  if (!holding->spec().covers(spec)) raise_not_covered(holding->lock_at(), spec);
  ++holding->holds;
  return {holding, false, false};
}

void ReentryTable::end_resume(const OwnerId& owner, const std::shared_ptr<SingleLease>& holding) {
  const NameView name(holding->spec(), owner);
  Shard& part = shard(name);
  Displaced displaced;
  const MutexLock lock(part.mutex);
  holding->is_resuming = false;
  if (--holding->holds > 0) return;
  const auto found = part.inside.find(name);
  const bool is_there = found != part.inside.end() && found->second == holding;
  if (!holding->is_reserved()) {
    if (is_there) part.inside.erase(found);
  } else if (!is_there) {
    displaced.add(holding);
  }
}

bool ReentryTable::has(const LockSpec& spec, const OwnerId& owner) {
  const NameView name(spec, owner);
  Shard& part = shard(name);
  const MutexLock lock(part.mutex);
  return part.inside.contains(name);
}

bool ReentryTable::is_abandoned(const OwnerId& owner, const std::shared_ptr<SingleLease>& holding) {
  const NameView name(holding->spec(), owner);
  Shard& part = shard(name);
  const MutexLock lock(part.mutex);
  const auto found = part.inside.find(name);
  const bool is_there = found != part.inside.end() && found->second == holding;
  return !is_there && holding->holds == 0 && !holding->is_resuming;
}

std::shared_ptr<SingleLease> ReentryTable::put(const OwnerId& owner,
                                               const std::shared_ptr<SingleLease>& holding) {
  const NameView name(holding->spec(), owner);
  Shard& part = shard(name);
  Displaced displaced;
  const MutexLock lock(part.mutex);
  auto found = part.inside.find(name);
  if (found == part.inside.end()) {
    Name own{holding->lock_at().spec(), name.number, std::string(name.owner)};
    found = part.inside.emplace(std::move(own), nullptr).first;
  }
  std::shared_ptr<SingleLease>& entry = found->second;
  if (std::exchange(holding->is_resuming, false)) {
    // enter() has counted this entry already. Other threads of the owner may have entered since the
    // holding was resumed.
    if (entry == holding) return entry;
    --holding->holds;
  }
  if (entry == nullptr || entry->holds == 0 || !entry->owns()) displaced.by(entry, holding);
  ++entry->holds;
  return entry;
}

bool ReentryTable::leave(const OwnerId& owner, const std::shared_ptr<SingleLease>& holding,
                         bool keep) {
  const NameView name(holding->spec(), owner);
  Shard& part = shard(name);
  const MutexLock lock(part.mutex);
  if (--holding->holds > 0) return false;
  const auto found = part.inside.find(name);
  if (!keep && found != part.inside.end() && found->second == holding) part.inside.erase(found);
  return true;
}

void ReentryTable::forget(const OwnerId& owner, const std::shared_ptr<SingleLease>& holding) {
  const NameView name(holding->spec(), owner);
  Shard& part = shard(name);
  const MutexLock lock(part.mutex);
  const auto found = part.inside.find(name);
  if (found != part.inside.end() && found->second == holding && holding->holds == 0) {
    part.inside.erase(found);
  }
}

std::shared_ptr<SingleLease> take_up(const LockSpec& wanted, const OwnerId& owner,
                                     const std::shared_ptr<SingleLease>& reserved) {
  ReentryTable& table = ReentryTable::instance();
  bool is_back = false;
  std::shared_ptr<SingleLease> inside;
  try {
    if (wanted.options.renew) prepare_renewal(reserved->lock_at());
    if (reserved->spec().covers(wanted)) {
      is_back = reserved->resume(wanted.options.timeout);
    } else {
      reserved->remove_now();
    }
    if (is_back) inside = table.put(owner, reserved);
  } catch (...) {
    table.end_resume(owner, reserved);
    if (is_back) reserved->remove_async();
    throw;
  }
  if (!is_back) {
    table.end_resume(owner, reserved);
    return nullptr;
  }
  // Another thread of the owner may have acquired the lock meanwhile.
  if (inside != reserved) reserved->remove_now();
  return inside;
}

void renew_as_asked(SingleLease& holding, const LockOptions& options) {
  if (!options.renew) return;
  try {
    holding.renew_from_now_on(options);
  } catch (const std::exception&) {  // no thread: the lease ends in time, and the loss is reported
  }
}

bool reserve_for(const OwnerId& owner, const std::shared_ptr<SingleLease>& holding,
                 std::chrono::milliseconds time) {
  std::function<void()> forget;
  try {
    forget = [owner, kept = std::weak_ptr(holding)] {
      if (const auto lapsed = kept.lock()) ReentryTable::instance().forget(owner, lapsed);
    };
  } catch (const std::bad_alloc&) {  // the owner has left, so nobody else releases it
    holding->remove_async();
    throw;
  }
  if (holding->reserve(time, std::move(forget))) {
    // If another thread of the owner has acquired the lock meanwhile, the owner re-enters that
    // holding and not this one.
    if (ReentryTable::instance().is_abandoned(owner, holding)) holding->remove_now();
    return true;
  }
  ReentryTable::instance().forget(owner, holding);
  return false;
}

void reserve_for(const std::vector<std::pair<OwnerId, std::shared_ptr<SingleLease>>>& all,
                 std::chrono::milliseconds time) {
  const FailFastScope scope(Clock::now(), QueueKind::one_thread);
  for (const auto& [owner, holding] : all) (void)reserve_for(owner, holding, time);
}

}  // namespace memcachedlock::detail
