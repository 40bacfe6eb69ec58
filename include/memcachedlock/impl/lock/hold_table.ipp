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
  const auto own_hold = std::ranges::find_if(holds, [&](const LockHold& hold) {
    const auto holder_thread = hold.thread.lock();
    return holder_thread == nullptr || holder_thread == thread;
  });
  const bool was_handed_over =
      own_hold == holds.end() && filter == HoldFilter::own_or_handed_over && !is_used_concurrently;
  return was_handed_over ? holds.begin() : own_hold;
}

void HoldTable::State::open_to_all_threads() noexcept {
  for (LockHold& hold : held) {
    hold.thread.reset();
    for (const KeyHold& key : hold.keys) {
      if (key.kind == KeyHold::Kind::acquired) key.lease->self_wait.is_holder_thread_known = false;
    }
  }
  is_used_concurrently = false;
}

void HoldTable::State::wake_first_waiting_thread() const {
  if (!waiters.empty()) waiters.front().wake();
}

void HoldTable::move_all_holds_from(HoldTable& other) noexcept {
  State moved_state = std::exchange(*other.holds_.lock(), {});
  moved_state.open_to_all_threads();
  *holds_.lock() = std::move(moved_state);
}

void HoldTable::move_own_holds_from(HoldTable& other) noexcept {
  State moved_state;
  {
    const auto thread = existing_thread_token();
    const auto holds = other.holds_.lock();
    const auto next_usable_hold = [&] {
      return holds->find(holds->held, thread, HoldFilter::own_or_handed_over);
    };
    for (auto hold = next_usable_hold(); hold != holds->held.end(); hold = next_usable_hold()) {
      moved_state.held.splice(moved_state.held.end(), holds->held, hold);
    }
    holds->wake_first_waiting_thread();
  }
  moved_state.open_to_all_threads();
  *holds_.lock() = std::move(moved_state);
}

void HoldTable::open_to_all_threads() noexcept { holds_.lock()->open_to_all_threads(); }

std::optional<DetachedHold> HoldTable::leave(const LockKeys& keys, const ThreadToken& thread,
                                             ReleaseMode release_mode) noexcept {
  const auto holds = holds_.lock();
  const auto hold = holds->find(holds->held, thread, HoldFilter::own_or_handed_over);
  if (hold == holds->held.end() || hold->is_inherited()) return std::nullopt;
  const Release outcome = hold->leave(release_mode);
  hold->unregister_pending_calls();
  // The released hold is kept for reuse. For a LockSet, it also remembers its thread and its
  // leases, so that the thread can still ask lost_keys() which leases were lost.
  hold->thread = keys.is_set ? thread : nullptr;
  for (KeyHold& key : hold->keys) {
    if (!keys.is_set || !key.is_locked()) key = {};
  }
  holds->reusable_holds.splice(holds->reusable_holds.begin(), holds->held, hold);
  holds->wake_first_waiting_thread();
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
  auto shared_keys = std::make_shared<LockKeys>();
  *shared_keys = {SmallArray<SharedSpec>(keys.specs.size()), keys.is_set};
  std::ranges::transform(keys.specs, shared_keys->specs.begin(), &LockSpec::as_shared);
  return holds_.lock()->shared_mode_keys = std::move(shared_keys);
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

  auto fresh_hold = holds->find(holds->reusable_holds, thread, HoldFilter::own);
  if (fresh_hold == holds->reusable_holds.end())
    fresh_hold = holds->reusable_holds.emplace(fresh_hold);
  fresh_hold->prepare(keys.specs.size());
  fresh_hold->thread = is_thread_owned_ ? thread : nullptr;
  fresh_hold->is_acquired_async = wait_mode == WaitMode::event_loop;
  fresh_hold->is_exclusive = spec.capacity == exclusive;
  if (is_reentry_) {
    fresh_hold->owner = outer_hold->owner;
    for (std::size_t index = 0; index < keys.specs.size(); ++index) {
      if (!outer_hold->keys[index].is_locked()) fresh_hold->keys[index] = outer_hold->keys[index];
    }
  } else if (fresh_hold->is_acquired_async && !spec.has_shared_owner()) {
    if (!holds->async_owner) holds->async_owner = std::make_unique<OwnerId>(OwnerId::unique());
    fresh_hold->owner = *holds->async_owner;
  } else {
    fresh_hold->owner = spec.options.owner.resolved();
  }

  hold_.splice(hold_.begin(), holds->reusable_holds, fresh_hold);
  if (!is_reentry_ && (!holds->held.empty() || holds->acquiring_thread_count > 0))
    holds->is_used_concurrently = true;
  is_used_concurrently_ = holds->is_used_concurrently;
  if (is_thread_owned_) ++holds->acquiring_thread_count;
}

HoldTable::NewHold::~NewHold() {
  if (hold_.empty() || !is_thread_owned_) return;
  hold().unregister_pending_calls();
  std::ranges::fill(hold().keys, KeyHold{});
  hold().thread.reset();
  const auto holds = table_.holds_.lock();
  --holds->acquiring_thread_count;
  holds->reusable_holds.splice(holds->reusable_holds.end(), hold_);
}

void HoldTable::NewHold::commit() noexcept { commit(*table_.holds_.lock()); }

void HoldTable::NewHold::commit(State& holds) noexcept {
  assert(std::ranges::none_of(hold().keys,
                              [](const KeyHold& key) { return key.kind == KeyHold::Kind::none; }));
  hold().generation = process_generation();
  if (is_thread_owned_) --holds.acquiring_thread_count;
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
  WaitForOtherThreads(NewHold& new_hold, const WaitContext& wait, bool was_granted)
      : new_hold_(new_hold), wait_(wait), was_granted_(was_granted) {
    const auto holds = new_hold_.table_.holds_.lock();
    const unsigned generation = process_generation();
    std::erase_if(holds->waiters,
                  [&](const Waiter& waiter) { return waiter.generation != generation; });
    queue_position_ = holds->waiters.insert(holds->waiters.end(), {wait.wake, generation});
  }
  ~WaitForOtherThreads() override {
    const auto holds = new_hold_.table_.holds_.lock();
    holds->waiters.erase(queue_position_);
    holds->wake_first_waiting_thread();
  }

  std::optional<NextStep> step(bool cancelled) override {
    if (const auto holds = new_hold_.table_.holds_.lock();
        queue_position_ == holds->waiters.begin() &&
        !new_hold_.conflicts_with_other_hold(*holds, was_granted_)) {
      if (!was_granted_) new_hold_.commit(*holds);
      result =
          was_granted_ ? NewHold::CommitResult::acquire_again : NewHold::CommitResult::committed;
      return std::nullopt;
    }
    const RoutedLock lock(new_hold_.keys_.specs[0]);
    if (cancelled) raise_cancelled(lock);
    if (wait_.has_deadline_passed()) return std::nullopt;
    return NextStep{wait_.next_check(Clock::time_point::max()), &lock.server()};
  }
  void abandon() noexcept override {}

  NewHold::CommitResult result = NewHold::CommitResult::timed_out;

 private:
  NewHold& new_hold_;
  const WaitContext& wait_;
  const bool was_granted_;
  std::list<Waiter>::iterator queue_position_;
};

/// If the thread has to wait for other threads, this function first releases the keys that
/// memcached has granted, so that they do not block other processes. It then returns
/// `acquire_again`.
HoldTable::NewHold::CommitResult HoldTable::NewHold::commit_when_no_conflict(ThreadDriver& driver) {
  const bool was_granted = std::ranges::any_of(hold().keys, &KeyHold::is_locked);
  {
    const auto holds = table_.holds_.lock();
    const bool may_conflict = is_thread_owned_ && !is_reentry_ &&
                              keys_.first().options.on_unavailable == OnUnavailable::proceed;
    if (!may_conflict || (!conflicts_with_other_hold(*holds, was_granted) &&
                          (was_granted || holds->waiters.empty()))) {
      commit(*holds);
      return CommitResult::committed;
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
