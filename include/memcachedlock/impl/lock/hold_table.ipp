#include "hold_table.hpp"

#include <fmt/format.h>

#include <cassert>
#include <system_error>
#include <utility>

#include "../acquire/limits.hpp"
#include "../acquire/self_wait.hpp"
#include "../lease/release_operation.hpp"
#include "../platform/thread_identity.hpp"

namespace memcachedlock::detail {

namespace {

// This is a global because g++ 11 does not allow a constinit vector, and a function-local static
// would have an initialization guard, which a fork can leave locked.
const std::vector<std::string> no_lost_keys;

}  // namespace

HoldTable::List::iterator HoldTable::State::find(List& holds, const ThreadToken& thread,
                                                 HoldFilter filter) const noexcept {
  const auto own = std::ranges::find_if(holds, [&](const LockHold& hold) {
    const auto holder_thread = hold.thread.lock();
    return holder_thread == nullptr || holder_thread == thread;
  });
  const bool was_handed_over =
      own == holds.end() && filter == HoldFilter::own_or_handed_over && !is_used_concurrently;
  return was_handed_over ? holds.begin() : own;
}

void HoldTable::State::open_to_all_threads() noexcept {
  for (LockHold& hold : held) {
    hold.thread.reset();
    for (const KeyHold& key : hold.keys) {
      if (key.kind == KeyHold::Kind::acquired) key.lease->self_wait.is_possible = false;
    }
  }
  is_used_concurrently = false;
}

void HoldTable::State::wake_first_waiter() const {
  if (!waiters.empty()) waiters.front().wake();
}

void HoldTable::take_all(HoldTable& other) noexcept {
  State taken = std::exchange(*other.holds_.lock(), {});
  taken.open_to_all_threads();
  *holds_.lock() = std::move(taken);
}

void HoldTable::take_calling_thread_holds(HoldTable& other) noexcept {
  State taken;
  {
    const auto thread = existing_thread_token();
    const auto holds = other.holds_.lock();
    const auto next = [&] {
      return holds->find(holds->held, thread, HoldFilter::own_or_handed_over);
    };
    for (auto hold = next(); hold != holds->held.end(); hold = next()) {
      taken.held.splice(taken.held.end(), holds->held, hold);
    }
    holds->wake_first_waiter();
  }
  taken.open_to_all_threads();
  *holds_.lock() = std::move(taken);
}

void HoldTable::open_to_all_threads() noexcept { holds_.lock()->open_to_all_threads(); }

std::optional<DetachedHold> HoldTable::leave(const LockKeys& keys, const ThreadToken& thread,
                                             ReleaseMode intent) noexcept {
  const auto holds = holds_.lock();
  const auto hold = holds->find(holds->held, thread, HoldFilter::own_or_handed_over);
  if (hold == holds->held.end() || hold->is_inherited()) return std::nullopt;
  const Release outcome = hold->leave(intent);
  hold->leave_pending_calls();
  // For a LockSet, the released hold keeps its thread and its leases, so that the thread can still
  // ask lost_keys() which leases were lost.
  hold->thread = keys.is_set ? thread : nullptr;
  for (KeyHold& key : hold->keys) {
    if (!keys.is_set || !key.is_locked()) key = {};
  }
  holds->reusable_holds.splice(holds->reusable_holds.begin(), holds->held, hold);
  holds->wake_first_waiter();
  return DetachedHold{std::move(hold->leases_to_release), outcome, std::move(hold->owner),
                      hold->is_acquired_async};
}

const std::vector<std::string>& HoldTable::lost_keys(const LockKeys& keys,
                                                     const ThreadToken& thread) {
  const auto holds = holds_.lock();
  const auto hold = holds->find(holds->reusable_holds, thread, HoldFilter::own_or_handed_over);
  if (hold == holds->reusable_holds.end()) return no_lost_keys;
  std::vector<std::string> lost;
  for (std::size_t index = 0; index < hold->keys.size(); ++index) {
    const auto& lease = hold->keys[index].lease;
    if (lease && lease->was_lost()) lost.push_back(keys.specs[index]->key.given());
  }
  if (lost != hold->lost_keys) hold->lost_keys = std::move(lost);
  return hold->lost_keys;
}

std::shared_ptr<const LockKeys> HoldTable::as_shared(const LockKeys& keys) {
  if (auto cached = holds_.lock()->shared_mode_keys) return cached;
  auto created = std::make_shared<LockKeys>();
  *created = {SmallArray<SharedSpec>(keys.specs.size()), keys.is_set};
  std::ranges::transform(keys.specs, created->specs.begin(), &LockSpec::as_shared);
  return holds_.lock()->shared_mode_keys = std::move(created);
}

/// Unless LockOptions::owner is set, the owner of an asynchronous acquire is the lock object
/// itself, because a coroutine is not tied to a thread.
HoldTable::NewHold::NewHold(HoldTable& table, const LockKeys& keys, WaitMode wait_mode)
    : table_(table),
      keys_(keys),
      is_thread_owned_(wait_mode != WaitMode::event_loop && !keys.first().has_shared_owner()) {
  const LockSpec& spec = keys.first();
  const ThreadToken thread = is_thread_owned_ ? this_thread_token() : existing_thread_token();
  const auto holds = table.holds_.lock();
  std::erase_if(holds->held, [](const LockHold& hold) { return hold.is_inherited(); });
  const auto outer_hold = holds->find(holds->held, thread, HoldFilter::own);
  is_reentry_ = outer_hold != holds->held.end();
  // If this is a reentrant acquire, the calling thread becomes the owner of the existing holds that
  // belong to no thread, such as those of a thread that has exited.
  for (LockHold& hold : holds->held) {
    if (is_reentry_ && is_thread_owned_ && !hold.is_acquired_async && hold.thread.expired())
      hold.thread = thread;
  }
  if (is_reentry_ && !spec.is_reentrant()) {
    throw std::system_error(std::make_error_code(std::errc::resource_deadlock_would_occur),
                            fmt::format("memcachedlock: \"{}\" is already held by this object; use "
                                        "an RLock for reentrant locking",
                                        spec.key.text()));
  }

  auto next = holds->find(holds->reusable_holds, thread, HoldFilter::own);
  if (next == holds->reusable_holds.end()) next = holds->reusable_holds.emplace(next);
  next->prepare(keys.specs.size());
  next->thread = is_thread_owned_ ? thread : nullptr;
  next->is_acquired_async = wait_mode == WaitMode::event_loop;
  next->is_exclusive = spec.capacity == exclusive;
  if (is_reentry_) {
    next->owner = outer_hold->owner;
    for (std::size_t index = 0; index < keys.specs.size(); ++index) {
      if (!outer_hold->keys[index].is_locked()) next->keys[index] = outer_hold->keys[index];
    }
  } else if (next->is_acquired_async && !spec.has_shared_owner()) {
    if (!holds->async_owner) holds->async_owner = std::make_unique<OwnerId>(OwnerId::unique());
    next->owner = *holds->async_owner;
  } else {
    next->owner = spec.options.owner.resolved();
  }

  hold_.splice(hold_.begin(), holds->reusable_holds, next);
  if (!is_reentry_ && (!holds->held.empty() || holds->acquiring_threads > 0))
    holds->is_used_concurrently = true;
  is_used_concurrently_ = holds->is_used_concurrently;
  if (is_thread_owned_) ++holds->acquiring_threads;
}

HoldTable::NewHold::~NewHold() {
  if (hold_.empty() || !is_thread_owned_) return;
  hold().leave_pending_calls();
  std::ranges::fill(hold().keys, KeyHold{});
  hold().thread.reset();
  const auto holds = table_.holds_.lock();
  --holds->acquiring_threads;
  holds->reusable_holds.splice(holds->reusable_holds.end(), hold_);
}

void HoldTable::NewHold::commit() noexcept { commit(*table_.holds_.lock()); }

void HoldTable::NewHold::commit(State& holds) noexcept {
  assert(std::ranges::none_of(hold().keys,
                              [](const KeyHold& key) { return key.kind == KeyHold::Kind::none; }));
  hold().generation = process_generation();
  if (is_thread_owned_) --holds.acquiring_threads;
  for (const KeyHold& key : hold().keys) {
    if (is_thread_owned_ && key.kind == KeyHold::Kind::acquired) register_thread_lease(key.lease);
  }
  for (const auto& call : hold().pending_calls) {
    if (call && keys_.first().is_reentrant()) call->allow_reentry();
  }
  holds.held.splice(holds.held.begin(), hold_);
}

/// Returns whether another hold on this lock object conflicts with the new one. If memcached has
/// granted the new hold (`was_granted`), a hold whose lease was lost does not conflict, just as it
/// would not block another process.
bool HoldTable::NewHold::conflicts_with_other_hold(const State& holds, bool was_granted) {
  return std::ranges::any_of(holds.held, [&](const LockHold& other) {
    return (hold().is_exclusive || other.is_exclusive) && !other.is_inherited() &&
           !(was_granted && other.is_lost());
  });
}

/// Waits in FIFO order until no hold of another thread conflicts with the new hold.
class HoldTable::WaitForOtherThreads final : public Operation {
 public:
  WaitForOtherThreads(NewHold& next, const WaitContext& wait, bool was_granted)
      : new_hold_(next), wait_(wait), was_granted_(was_granted) {
    const auto holds = new_hold_.table_.holds_.lock();
    const unsigned generation = process_generation();
    std::erase_if(holds->waiters,
                  [&](const Waiter& waiter) { return waiter.generation != generation; });
    position_ = holds->waiters.insert(holds->waiters.end(), {wait.wake, generation});
  }
  ~WaitForOtherThreads() override {
    const auto holds = new_hold_.table_.holds_.lock();
    holds->waiters.erase(position_);
    holds->wake_first_waiter();
  }

  std::optional<NextStep> step(bool cancelled) override {
    if (const auto holds = new_hold_.table_.holds_.lock();
        position_ == holds->waiters.begin() &&
        !new_hold_.conflicts_with_other_hold(*holds, was_granted_)) {
      if (!was_granted_) new_hold_.commit(*holds);
      result = was_granted_ ? NewHold::AdmitResult::acquire_again : NewHold::AdmitResult::admitted;
      return std::nullopt;
    }
    const RoutedLock lock(new_hold_.keys_.specs[0]);
    if (cancelled) raise_cancelled(lock);
    if (wait_.is_over()) return std::nullopt;
    return NextStep{wait_.next_check(Clock::time_point::max()), &lock.server()};
  }
  void abandon() noexcept override {}

  NewHold::AdmitResult result = NewHold::AdmitResult::timed_out;

 private:
  NewHold& new_hold_;
  const WaitContext& wait_;
  const bool was_granted_;
  std::list<Waiter>::iterator position_;
};

/// Before waiting for other threads, this function releases the keys that memcached has granted, so
/// that they do not block other processes. The caller must then acquire them again.
HoldTable::NewHold::AdmitResult HoldTable::NewHold::admit(ThreadDriver& driver) {
  const bool was_granted = std::ranges::any_of(hold().keys, &KeyHold::is_locked);
  {
    const auto holds = table_.holds_.lock();
    const bool may_conflict = is_thread_owned_ && !is_reentry_ &&
                              keys_.first().options.on_unavailable == OnUnavailable::proceed;
    if (!may_conflict || (!conflicts_with_other_hold(*holds, was_granted) &&
                          (was_granted || holds->waiters.empty()))) {
      commit(*holds);
      return AdmitResult::admitted;
    }
  }
  if (was_granted) {
    (void)hold().leave(ReleaseMode::to_release);
    (void)release(std::exchange(hold().leases_to_release, {}),
                  {.await = Await::if_contended, .honor_at_least = false});
    hold().prepare(keys_.specs.size());
    is_used_concurrently_ = true;
  }
  WaitForOtherThreads wait(*this, driver.wait(), was_granted);
  driver.run(wait);
  return wait.result;
}

}  // namespace memcachedlock::detail
