#include "memcachedlock/lock_set.hpp"

#include <algorithm>
#include <utility>

#include "../platform/thread_identity.hpp"
#include "lock_core.hpp"
#include "make_keys.hpp"
#include "set_lease.hpp"

namespace memcachedlock {

using detail::LockCore;

struct LockSet::State {
  State(std::shared_ptr<const detail::LockKeys> lock_keys, std::vector<std::string> key_names)
      : keys(std::move(key_names)), core(std::move(lock_keys)) {}
  const std::vector<std::string> keys;
  LockCore core;
};

// NOLINTNEXTLINE(*-unnecessary-value-param): the signature is exported
LockSet::LockSet(const MemcachedClient& client, std::vector<std::string> keys, LockOptions options,
                 LockType type)
    : LockSet(client, std::move(keys), options, type, {}) {}

LockSet::LockSet(const MemcachedClient& client, std::vector<std::string> keys,
                 const LockOptions& options, LockType type, detail::FirstLease first_lease) {
  auto lock_keys = detail::make_key_set(client.cluster_, keys, options, type, first_lease);
  state_ = std::make_unique<State>(std::move(lock_keys), std::move(keys));
}

LockSet::LockSet(LockSet&& other) noexcept { *this = std::move(other); }

/// Releases the keys while `state_` is still intact, because the release calls the observer, which
/// may access this LockSet.
LockSet::~LockSet() {
  if (state_) core().release_all();
}

LockSet& LockSet::operator=(LockSet&& other) noexcept {
  if (this == &other) return *this;
  if (state_) core().release_all();
  state_ = std::move(other.state_);
  if (state_) core().holds().clear_thread_ownership();
  return *this;
}

LockCore& LockSet::core() const noexcept { return state_->core; }

void LockSet::lock() & { lock({}); }
void LockSet::lock(const std::stop_token& stop) & {
  core().lock(LockCore::AccessMode::as_configured, stop);
}
bool LockSet::try_lock() { return acquire(std::chrono::nanoseconds(0), {}); }
bool LockSet::acquire(Limit limit, const std::stop_token& stop) {
  return core().try_lock(LockCore::AccessMode::as_configured, limit, stop);
}

void LockSet::lock_shared(const std::stop_token& stop) & {
  core().lock(LockCore::AccessMode::shared, stop);
}
bool LockSet::acquire_shared(Limit limit, const std::stop_token& stop) {
  return core().try_lock(LockCore::AccessMode::shared, limit, stop);
}

void LockSet::unlock() noexcept { core().unlock(); }
Release LockSet::release() { return core().release(); }
void LockSet::reserve(std::chrono::milliseconds time) { core().reserve(time); }
void LockSet::waive_at_least() noexcept { core().waive_at_least(); }
bool LockSet::extend() { return core().extend(); }

bool LockSet::owns_lock() const { return core().owns_lock(); }
Lease LockSet::lease() const { return Lease(core().lease()); }
std::chrono::milliseconds LockSet::remaining() const { return lease().remaining(); }
std::stop_token LockSet::lost() const { return lease().lost(); }
const std::vector<std::string>& LockSet::keys() const { return state_->keys; }

const std::vector<std::string>& LockSet::lost_keys() const {
  return core().holds().lost_keys(*core().keys(), detail::existing_thread_token());
}

FencingToken LockSet::fencing_token(std::string_view key) const {
  if (std::ranges::find(keys(), key) == keys().end()) detail::throw_unknown_key(key);
  return lease().fencing_token(key);
}

void LockSet::notify(EventKind kind, int attempt, std::string_view detail) const noexcept {
  core().notify(kind, attempt, detail);
}

}  // namespace memcachedlock
