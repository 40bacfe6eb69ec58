#include "memcachedlock/lock_base.hpp"

#include <new>
#include <utility>

#include "lock_core.hpp"

namespace memcachedlock {

using detail::LockCore;

LockBase::LockBase(std::shared_ptr<const detail::LockKeys> keys) noexcept {
  static_assert(sizeof(LockCore) <= sizeof(storage_) && alignof(LockCore) <= alignof(Layout));
  new (storage_.data()) LockCore(std::move(keys));
}

LockBase::LockBase(LockBase&& other) noexcept : LockBase(other.core().keys()) {
  core().holds().move_all_holds_from(other.core().holds());
}

LockBase::LockBase(LockBase& whole, detail::OwnHolds /*part*/) : LockBase(whole.core().keys()) {
  core().holds().move_own_holds_from(whole.core().holds());
}

LockBase::~LockBase() { core().~LockCore(); }

LockBase& LockBase::operator=(LockBase&& other) noexcept {
  if (this != &other) core().move_all_holds_from(other.core());
  return *this;
}

LockCore& LockBase::core() const noexcept {
  return *std::launder(reinterpret_cast<LockCore*>(storage_.data()));
}

void LockBase::lock(const std::stop_token& stop) & {
  core().lock(LockCore::AccessMode::as_configured, stop);
}
bool LockBase::acquire(Limit limit, const std::stop_token& stop) {
  return core().try_lock(LockCore::AccessMode::as_configured, limit, stop);
}

void LockBase::lock_shared(const std::stop_token& stop) & {
  core().lock(LockCore::AccessMode::shared, stop);
}
bool LockBase::acquire_shared(Limit limit, const std::stop_token& stop) {
  return core().try_lock(LockCore::AccessMode::shared, limit, stop);
}

void LockBase::unlock() noexcept { core().unlock(); }
Release LockBase::release() { return core().release(); }
void LockBase::reserve(std::chrono::milliseconds time) { core().reserve(time); }
void LockBase::waive_at_least() noexcept { core().waive_at_least(); }
bool LockBase::extend() { return core().extend(); }

bool LockBase::owns_lock() const { return core().owns_lock(); }
Lease LockBase::lease() const { return Lease(core().lease()); }
std::chrono::milliseconds LockBase::remaining() const { return lease().remaining(); }
std::stop_token LockBase::lost() const { return lease().lost(); }

void LockBase::notify(EventKind kind, int attempt, std::string_view detail) const noexcept {
  core().notify(kind, attempt, detail);
}

}  // namespace memcachedlock
