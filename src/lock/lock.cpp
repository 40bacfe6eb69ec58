#include "memcachedlock/lock.hpp"

#include <fmt/format.h>

#include <stop_token>
#include <system_error>
#include <utility>

#include "acquire/single_acquire.hpp"
#include "acquire/thread_driver.hpp"
#include "lease/reentry_table.hpp"
#include "lease/single_lease.hpp"
#include "lock/checked.hpp"
#include "lock/refused_lease.hpp"
#include "lock/thread_turn.hpp"
#include "memcachedlock/error.hpp"
#include "platform/thread_guards.hpp"
#include "platform/thread_identity.hpp"
#include "waiting/lock_spec.hpp"

namespace memcachedlock {

namespace {

using detail::known_thread_life;
using detail::LockState;
using detail::SingleAcquire;
using detail::Whose;
using std::chrono::milliseconds;

}  // namespace

BasicLock::BasicLock(const MemcachedClient& client, std::string_view key, LockOptions options,
                     LockType type)
    : state_([&] {
        if (options.majority) {
          throw InvalidOption(
              "LockOptions::majority is for a MajorityLock, with_lock(), with_rlock() and "
              "LockedWorker, "
              "but not for Lock, RLock, ZLock and event loops");
        }
        Key made(client.options().prefix, options.scope, key);
        return std::make_shared<const detail::LockSpec>(client.cluster_, std::move(made),
                                                        detail::checked(std::move(options)), type);
      }()) {}

BasicLock::~BasicLock() { leave_for_good(); }

BasicLock::BasicLock(BasicLock&& other) noexcept = default;
BasicLock::BasicLock(BasicLock& whole, detail::OwnHolds /*part*/) : state_(whole.state_.split()) {}

BasicLock& BasicLock::operator=(BasicLock&& other) noexcept {
  if (this == &other) return *this;
  leave_for_good();
  state_ = std::move(other.state_);
  return *this;
}

void BasicLock::lock() & { lock({}); }
void BasicLock::lock(const std::stop_token& stop) & {
  const detail::LockSpec& spec = state_.spec();
  if (!acquire(detail::longest_wait(spec), stop)) detail::raise_not_acquired(lock_at());
}
bool BasicLock::try_lock() { return acquire(std::chrono::nanoseconds(0), {}); }

void BasicLock::lock_shared() & { lock_shared({}); }
void BasicLock::lock_shared(const std::stop_token& stop) & {
  const detail::LockSpec& spec = state_.spec();
  if (!acquire_shared(detail::longest_wait(spec), stop)) detail::raise_not_acquired(lock_at());
}
bool BasicLock::try_lock_shared() { return acquire_shared(std::chrono::nanoseconds(0), {}); }

bool BasicLock::acquire(Limit limit, const std::stop_token& stop) {
  return acquire(state_.shared_spec(), limit, stop);
}

bool BasicLock::acquire_shared(Limit limit, const std::stop_token& stop) {
  const int slots = state_.spec().options.slots;
  if (slots > 1) detail::refuse_shared(slots);
  return acquire(state_.spec_as_shared(), limit, stop);
}

bool BasicLock::acquire(const std::shared_ptr<const detail::LockSpec>& spec, Limit limit,
                        const std::stop_token& stop) {
  const detail::KeepErrno unchanged;
  detail::ThreadWait wait(limit, stop);
  for (;;) {
    LockState::Entry entry(state_, *spec, false);
    if (entry.is_unlocked()) return true;
    {
      SingleAcquire acquisition(spec, entry.hold(), wait);
      while (const auto until = acquisition.step(wait.is_cancelled())) {
        wait.sleep_until(*until, acquisition.notification_socket());
      }
      if (!acquisition.acquired()) break;
    }
    const detail::Turn turn = entry.take_turn(*spec, wait);
    if (turn == detail::Turn::taken) return true;
    if (turn == detail::Turn::missed) break;
  }
  if (!limit) detail::refuse_to_wait(lock_at());
  return false;
}

/// The lock at the server where it is held or, if it is not held, will be acquired.
detail::LockAt BasicLock::lock_at() const {
  const auto holding = state_.holding(known_thread_life());
  return holding != nullptr ? holding->lock_at() : detail::LockAt(state_.shared_spec());
}

Release BasicLock::release() { return leave(known_thread_life()); }

void BasicLock::reserve(milliseconds time) {
  const auto left = state_.leave(known_thread_life(), true);
  if (!left) detail::Hold::raise_not_held(state_.spec());
  if (left->holding != nullptr) (void)detail::reserve_for(left->owner, left->holding, time);
}

/// Leaves one level of a lock that was entered several times. The last one releases the lock.
Release BasicLock::leave(const LockState::ThreadLife& thread) {
  const auto left = state_.leave(thread);
  if (!left) detail::Hold::raise_not_held(state_.spec());
  return left->holding != nullptr ? left->holding->release() : left->outcome;
}

/// Releases all that is held when the object ends. If several objects end at once and their server
/// is silent, only the first one waits for it.
void BasicLock::leave_for_good() noexcept {
  const detail::NoCancellation meanwhile;
  state_.open();
  while (const auto left = state_.leave(nullptr)) {
    if (left->holding == nullptr) continue;
    if (left->on_loop && left->holding->release_async()) continue;
    try {
      const detail::FailFastScope scope(detail::Clock::now() - std::chrono::seconds(1),
                                        detail::QueueKind::one_thread);
      left->holding->unlock();
    } catch (const std::exception& error) {
      notify(EventKind::unavailable, 0, error.what());
    }
  }
}

void BasicLock::waive_at_least() noexcept {
  if (const auto holding = state_.holding(known_thread_life())) holding->waive_at_least();
}

void BasicLock::unlock() noexcept {
  const detail::NoCancellation meanwhile;
  try {
    const auto left = state_.leave(known_thread_life());
    if (!left) detail::Hold::raise_not_held(state_.spec());
    if (left->holding != nullptr) left->holding->unlock();
  } catch (const std::system_error& error) {
    notify(EventKind::misused, 0, error.what());
  } catch (const std::exception& error) {
    notify(EventKind::unavailable, 0, error.what());
  }
}

bool BasicLock::extend() { return extend(known_thread_life()); }
bool BasicLock::extend(const LockState::ThreadLife& thread) {
  const detail::KeepErrno unchanged;
  // Shares the holding, because a loss callback may release it meanwhile.
  const auto holding = state_.extendable(thread);
  return holding != nullptr && holding->extend(state_.spec().options.timeout);
}

bool BasicLock::owns_lock() const {
  return Lease(state_.holding(known_thread_life(), Whose::own)).owns_lock();
}
milliseconds BasicLock::remaining() const { return lease().remaining(); }
FencingToken BasicLock::fencing_token() const { return lease().fencing_token(); }
std::stop_token BasicLock::lost() const { return lease().lost(); }

Lease BasicLock::lease() const {
  if (auto holding = state_.holding_if_allowed(known_thread_life()))
    return Lease(*std::move(holding));
  return Lease(std::make_shared<const detail::RefusedLease>(std::vector{key()}));
}

const std::string& BasicLock::key() const noexcept { return state_.spec().key.given(); }
const std::string& BasicLock::server() const noexcept { return lock_at().server().name(); }

void BasicLock::notify(EventKind kind, int attempt, std::string_view detail) const noexcept {
  Event event;
  event.kind = kind;
  event.attempt = attempt;
  event.token = Lease(state_.holding(known_thread_life(), Whose::own)).fencing_token();
  event.detail = detail;
  lock_at().notify(event);
}

}  // namespace memcachedlock
