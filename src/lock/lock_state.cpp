#include "memcachedlock/detail/lock_state.hpp"

#include <algorithm>
#include <new>
#include <utility>

#include "lease/single_lease.hpp"
#include "lock/thread_turn.hpp"
#include "platform/process.hpp"
#include "platform/thread_identity.hpp"
#include "waiting/lock_spec.hpp"

namespace memcachedlock::detail {

bool ForkMutex::lock() noexcept {
  const unsigned mine = process_generation();
  unsigned busy = 0;
  while (!busy_.compare_exchange_weak(busy, mine, std::memory_order_acquire)) {
    if (busy == mine) {
      busy_.wait(mine);
    } else if (busy != 0 && busy_.compare_exchange_strong(busy, mine)) {
      return true;
    }
    busy = 0;
  }
  return false;
}

void ForkMutex::unlock() noexcept {
  busy_.store(0, std::memory_order_release);
  busy_.notify_one();
}

bool is_of_thread(const LockSpec& spec) {
  return !spec.reenters() || spec.options.owner == OwnerId::this_thread();
}

LockState::LockState(SharedSpec spec) : spec_(std::move(spec)) {}

LockState::LockState(LockState&& other) noexcept : LockState(other.spec_) {
  *this = std::move(other);
}

LockState& LockState::operator=(LockState&& other) noexcept {
  spec_ = other.spec_;
  const auto mine = guarded_.lock();
  *mine = std::exchange(*other.guarded_.lock(), {});
  mine->open();
  return *this;
}

LockState LockState::split() {
  std::list<Hold> own;
  {
    const auto thread = known_thread_life();
    const auto all = guarded_.lock();
    for (auto hold = all->find(all->inside, thread, Whose::own_or_handed_over);
         hold != all->inside.end();
         hold = all->find(all->inside, thread, Whose::own_or_handed_over)) {
      own.splice(own.end(), all->inside, hold);
    }
    all->wake_next();
  }
  LockState part(spec_);
  part.guarded_.lock()->inside.swap(own);
  part.open();
  return part;
}

void LockState::open() noexcept { guarded_.lock()->open(); }

LockState::SharedSpec LockState::spec_as_shared() {
  if (spec_->options.mode == Mode::shared) return spec_;
  if (auto known = guarded_.lock()->as_shared) return known;
  SharedSpec made = spec_->as_shared();
  return guarded_.lock()->as_shared = std::move(made);
}

LockState::Entry::Entry(LockState& state, const LockSpec& spec, bool for_loop)
    : state_(state), is_threads_(!for_loop && is_of_thread(spec)) {
  const ThreadLife thread = is_threads_ ? this_thread_life() : known_thread_life();
  const auto all = state.guarded_.lock();
  Hold* const outer = all->outer(thread, is_threads_);
  if (outer != nullptr && outer->enter_unprotected(spec)) return;
  OwnerId owner = outer != nullptr ? outer->owner : OwnerId::this_thread();
  if (for_loop && !all->loop_owner) all->loop_owner = std::make_unique<OwnerId>(OwnerId::unique());
  all->begin(next_, thread, is_threads_, outer != nullptr);
  Hold& next = hold();
  next.owner = std::move(owner);
  if (all->loop_owner) next.loop_owner = *all->loop_owner;
}

Turn LockState::Entry::take_turn(const LockSpec& spec, ThreadWait& wait) {
  if (!is_threads_) return Turn::taken;
  return detail::take_turn(state_.guarded_, next_, spec, wait, hold().unprotected == 0, [&] {
    Release outcome{};
    if (const auto holding = hold().leave(spec, false, outcome)) {
      holding->waive_at_least();
      holding->unlock();
    }
  });
}

LockState::Entry::~Entry() {
  if (is_unlocked()) return;
  const bool is_held = hold().depth != 0;
  if (!is_threads_ && !is_held) return;  // an event loop's lock object may be gone
  if (!is_held) hold().clear();
  state_.guarded_.lock()->end(next_, is_threads_, is_held);
}

std::optional<LockState::Left> LockState::leave(const ThreadLife& thread, bool reserves) {
  const auto all = guarded_.lock();
  const auto hold = all->find(all->inside, thread, Whose::own_or_handed_over);
  if (hold == all->inside.end() || hold->is_inherited()) return std::nullopt;
  Left left;
  left.on_loop = hold->on_loop;
  if (reserves) left.owner = hold->owner;
  left.holding = hold->leave(*spec_, reserves, left.outcome);
  if (hold->depth == 0) all->spare.splice(all->spare.begin(), all->inside, hold);
  all->wake_next();
  return left;
}

std::shared_ptr<SingleLease> LockState::holding(const ThreadLife& thread,
                                                Whose whose) const noexcept {
  const auto all = guarded_.lock();
  const auto hold = all->find(all->inside, thread, whose);
  return hold != all->inside.end() ? hold->current() : nullptr;
}

std::optional<std::shared_ptr<SingleLease>> LockState::holding_if_allowed(
    const ThreadLife& thread) const noexcept {
  const auto all = guarded_.lock();
  if (all->is_of_others(thread)) return std::nullopt;
  const auto hold = all->find(all->inside, thread, Whose::own_or_handed_over);
  return hold != all->inside.end() ? hold->current() : nullptr;
}

std::shared_ptr<SingleLease> LockState::extendable(const ThreadLife& thread) const {
  const auto all = guarded_.lock();
  const auto hold = all->find(all->inside, thread, Whose::own_or_handed_over);
  if (hold == all->inside.end()) Hold::raise_not_held(*spec_);
  hold->require(*spec_);
  return hold->unprotected == 0 ? hold->holding : nullptr;
}

}  // namespace memcachedlock::detail
