#include "hold_table.hpp"

#include <fmt/format.h>

#include <cassert>
#include <system_error>
#include <utility>

#include "../acquire/acquire_errors.hpp"
#include "../acquire/self_wait.hpp"
#include "../lease/release_operation.hpp"
#include "../platform/thread_identity.hpp"

namespace memcachedlock::detail {

namespace {

// A function-local static would have an initialization guard, which a fork can leave locked.
constinit const std::vector<std::string> no_lost_keys;

constexpr const char* nested_lock_advice =
    "use an RLock for nested calls (which cannot upgrade a shared lock), and otherwise call "
    "unlock() first, even if the thread that locked it has exited";

bool is_own_hold(const LockHold& hold, const ThreadToken& thread) noexcept {
  const auto holder_thread = hold.thread.lock();
  return holder_thread == nullptr || holder_thread == thread;
}

}  // namespace

HoldTable::HoldList::iterator HoldTable::State::find(HoldList& candidates,
                                                     const ThreadToken& thread,
                                                     HoldFilter filter) const noexcept {
  const auto own_hold = std::ranges::find_if(
      candidates, [&](const LockHold& hold) { return is_own_hold(hold, thread); });
  const bool may_use_other_threads_hold = own_hold == candidates.end() &&
                                          filter == HoldFilter::own_or_transferred &&
                                          !is_used_concurrently;
  return may_use_other_threads_hold ? candidates.begin() : own_hold;
}

void HoldTable::State::clear_thread_ownership() noexcept {
  for (LockHold& hold : active_holds) {
    hold.thread.reset();
    for (const KeyHold& key : hold.keys) {
      if (key.kind == KeyHold::Kind::acquired)
        key.lease->self_wait.holder = KeyLease::SelfWait::Holder::unknown_thread;
    }
  }
  is_used_concurrently = false;
}

void HoldTable::State::wake_first_waiting_thread() const {
  if (!waiters.empty()) waiters.front().wake();
}

HoldTable::AsyncState& HoldTable::State::async() {
  if (!async_state) async_state = std::make_unique<AsyncState>();
  return *async_state;
}

void HoldTable::move_all_holds_from(HoldTable& other) noexcept {
  State moved_state = std::exchange(*other.state_.lock(), {});
  moved_state.clear_thread_ownership();
  *state_.lock() = std::move(moved_state);
}

void HoldTable::move_own_holds_from(HoldTable& other) noexcept {
  State moved_state;
  {
    const auto thread = existing_thread_token();
    const auto state = other.state_.lock();
    const auto next_usable_hold = [&] {
      return state->find(state->active_holds, thread, HoldFilter::own_or_transferred);
    };
    for (auto hold = next_usable_hold(); hold != state->active_holds.end();
         hold = next_usable_hold()) {
      moved_state.active_holds.splice(moved_state.active_holds.end(), state->active_holds, hold);
    }
    state->wake_first_waiting_thread();
  }
  moved_state.clear_thread_ownership();
  *state_.lock() = std::move(moved_state);
}

void HoldTable::clear_thread_ownership() noexcept { state_.lock()->clear_thread_ownership(); }

std::optional<DetachedHold> HoldTable::leave(const LockKeys& keys, const ThreadToken& thread,
                                             ReleaseMode release_mode) noexcept {
  const auto state = state_.lock();
  const auto hold = state->find(state->active_holds, thread, HoldFilter::own_or_transferred);
  if (hold == state->active_holds.end() || hold->is_inherited()) return std::nullopt;
  const Release outcome = hold->leave(release_mode);
  hold->unregister_pending_calls();
  // The released hold is kept for reuse. For a LockSet, it also remembers its thread and its
  // leases, so that the thread can still ask lost_keys() which leases were lost.
  hold->thread = keys.is_set ? thread : nullptr;
  for (KeyHold& key : hold->keys) {
    if (!keys.is_set || !key.is_locked()) key = {};
  }
  state->reusable_holds.splice(state->reusable_holds.begin(), state->active_holds, hold);
  state->wake_first_waiting_thread();
  return DetachedHold{std::move(hold->leases_to_release), outcome, std::move(hold->owner),
                      hold->is_acquired_async};
}

const std::vector<std::string>& HoldTable::lost_keys(const LockKeys& keys,
                                                     const ThreadToken& thread) {
  const auto state = state_.lock();
  const auto hold = state->find(state->reusable_holds, thread, HoldFilter::own_or_transferred);
  if (hold == state->reusable_holds.end()) return no_lost_keys;
  std::vector<std::string> lost_key_names;
  for (std::size_t index = 0; index < hold->keys.size(); ++index) {
    const auto& lease = hold->keys[index].lease;
    if (lease && lease->was_lost()) lost_key_names.push_back(keys.specs[index]->key.given());
  }
  if (lost_key_names != hold->lost_keys) hold->lost_keys = std::move(lost_key_names);
  return hold->lost_keys;
}

std::shared_ptr<const LockKeys> HoldTable::keys_in_shared_mode(const LockKeys& keys) {
  if (auto cached_keys = state_.lock()->shared_mode_keys) return cached_keys;
  auto shared_mode_copy = std::make_shared<LockKeys>();
  *shared_mode_copy = {SmallArray<SharedSpec>(keys.specs.size()), keys.is_set};
  std::ranges::transform(keys.specs, shared_mode_copy->specs.begin(), &LockSpec::as_shared);
  return state_.lock()->shared_mode_keys = std::move(shared_mode_copy);
}

/// All asynchronous acquires of one object have the same owner, so without this check, unrelated
/// coroutines would reenter each other's lock and run concurrently. Checking the holds is not
/// enough, because a call has no hold while it waits for the lock or reacquires it for a retry.
std::shared_ptr<const void> HoldTable::claim_for_call(const LockSpec& spec) {
  if (spec.has_shared_owner()) return nullptr;

  const ThreadToken thread = existing_thread_token();
  const auto state = state_.lock();
  const auto other_claim = state->async().claim.lock();
  const bool is_claimed = other_claim && *other_claim == process_generation();
  const bool would_reenter = std::ranges::any_of(state->active_holds, [&](const LockHold& hold) {
    return !hold.is_inherited() && is_own_hold(hold, thread);
  });
  if (is_claimed || would_reenter) {
    throw std::system_error(
        std::make_error_code(std::errc::resource_deadlock_would_occur),
        fmt::format("memcachedlock: the lock object for \"{}\" is already locked or in use by "
                    "another call; give each coroutine its own object, and for nested calls use "
                    "an RLock or ZLock with an owner from OwnerId::unique()",
                    spec.key.text()));
  }

  auto claim = std::make_shared<const unsigned>(process_generation());
  state->async().claim = claim;
  return claim;
}

/// Unless LockOptions::owner is set, the owner of an asynchronous acquire is the lock object
/// itself, because a coroutine is not tied to a thread.
HoldTable::NewHold::NewHold(HoldTable& table, const LockKeys& keys, WaitMode wait_mode)
    : table_(table),
      keys_(keys),
      is_hold_thread_owned_(wait_mode != WaitMode::event_loop && !keys.first().has_shared_owner()) {
  const LockSpec& spec = keys.first();
  const ThreadToken thread = is_hold_thread_owned_ ? this_thread_token() : existing_thread_token();
  const auto state = table.state_.lock();
  std::erase_if(state->active_holds, [](const LockHold& hold) { return hold.is_inherited(); });
  const auto outer_hold = state->find(state->active_holds, thread, HoldFilter::own);
  is_reentry_ = outer_hold != state->active_holds.end();
  // On reentry, the calling thread adopts the holds that belong to no thread, such as those of a
  // thread that has exited.
  for (LockHold& hold : state->active_holds) {
    if (is_reentry_ && is_hold_thread_owned_ && !hold.is_acquired_async && hold.thread.expired())
      hold.thread = thread;
  }
  if (is_reentry_ && !spec.is_reentrant()) {
    throw std::system_error(
        std::make_error_code(std::errc::resource_deadlock_would_occur),
        fmt::format("memcachedlock: \"{}\" is already held by this object{}; {}", spec.key.text(),
                    outer_hold->is_lost() ? ", although its lease was lost" : "",
                    outer_hold->is_held() ? nested_lock_advice : missed_unlock_advice));
  }

  auto staged_hold = state->find(state->reusable_holds, thread, HoldFilter::own);
  if (staged_hold == state->reusable_holds.end())
    staged_hold = state->reusable_holds.emplace(staged_hold);
  staged_hold->prepare(keys.specs.size());
  staged_hold->thread = is_hold_thread_owned_ ? thread : nullptr;
  staged_hold->is_acquired_async = wait_mode == WaitMode::event_loop;
  staged_hold->is_exclusive = spec.capacity == exclusive;
  staged_hold->has_warned_of_reentry = false;
  if (is_reentry_) {
    staged_hold->owner = outer_hold->owner;
    for (std::size_t index = 0; index < keys.specs.size(); ++index) {
      if (!outer_hold->keys[index].is_locked()) staged_hold->keys[index] = outer_hold->keys[index];
    }
  } else if (staged_hold->is_acquired_async && !spec.has_shared_owner()) {
    staged_hold->owner = state->async().owner;
  } else {
    staged_hold->owner = resolve_owner(spec.options.owner);
  }

  staged_hold_.splice(staged_hold_.begin(), state->reusable_holds, staged_hold);
  if (!is_reentry_ && (!state->active_holds.empty() || state->acquiring_thread_count > 0))
    state->is_used_concurrently = true;
  is_used_concurrently_ = state->is_used_concurrently;
  if (is_hold_thread_owned_) ++state->acquiring_thread_count;
}

HoldTable::NewHold::~NewHold() {
  if (staged_hold_.empty() || !is_hold_thread_owned_) return;
  hold().unregister_pending_calls();
  std::ranges::fill(hold().keys, KeyHold{});
  hold().thread.reset();
  const auto state = table_.state_.lock();
  --state->acquiring_thread_count;
  state->reusable_holds.splice(state->reusable_holds.end(), staged_hold_);
}

bool HoldTable::NewHold::take_reentry_warning() {
  const ThreadToken thread = existing_thread_token();
  const auto state = table_.state_.lock();
  const auto [outermost_hold, end] = std::ranges::find_last_if(
      state->active_holds, [&](const LockHold& hold) { return is_own_hold(hold, thread); });
  return outermost_hold != end && !std::exchange(outermost_hold->has_warned_of_reentry, true);
}

void HoldTable::NewHold::commit() noexcept { commit(*table_.state_.lock()); }

void HoldTable::NewHold::commit(State& state) noexcept {
  assert(std::ranges::none_of(hold().keys,
                              [](const KeyHold& key) { return key.kind == KeyHold::Kind::none; }));
  hold().generation = process_generation();
  if (is_hold_thread_owned_) --state.acquiring_thread_count;
  for (const KeyHold& key : hold().keys) {
    if (is_hold_thread_owned_ && key.kind == KeyHold::Kind::acquired)
      register_thread_lease(key.lease);
  }
  for (const auto& call : hold().pending_calls) {
    if (call && keys_.first().is_reentrant()) call->allow_reentry();
  }
  state.active_holds.splice(state.active_holds.begin(), staged_hold_);
}

/// Returns whether another hold on this lock object conflicts with the new hold. If the new hold
/// has the lock in memcached, holds whose leases were lost are ignored, because they would not
/// block another process either.
bool HoldTable::NewHold::conflicts_with_other_hold(const State& state, bool has_memcached_lock) {
  return std::ranges::any_of(state.active_holds, [&](const LockHold& other) {
    return (hold().is_exclusive || other.is_exclusive) && !other.is_inherited() &&
           !(has_memcached_lock && other.is_lost());
  });
}

/// Waits in FIFO order until no hold of another thread conflicts with the new hold.
class HoldTable::WaitForOtherThreads final : public Operation {
 public:
  WaitForOtherThreads(NewHold& new_hold, const WaitContext& wait, bool has_memcached_lock)
      : new_hold_(new_hold), wait_(wait), had_memcached_lock_(has_memcached_lock) {
    const auto state = new_hold_.table_.state_.lock();
    const unsigned generation = process_generation();
    std::erase_if(state->waiters,
                  [&](const Waiter& waiter) { return waiter.generation != generation; });
    queue_position_ = state->waiters.insert(state->waiters.end(), {wait.wake, generation});
  }
  ~WaitForOtherThreads() override {
    const auto state = new_hold_.table_.state_.lock();
    state->waiters.erase(queue_position_);
    state->wake_first_waiting_thread();
  }

  std::optional<NextStep> step(bool cancelled) override {
    if (const auto state = new_hold_.table_.state_.lock();
        queue_position_ == state->waiters.begin() &&
        !new_hold_.conflicts_with_other_hold(*state, had_memcached_lock_)) {
      if (!had_memcached_lock_) new_hold_.commit(*state);
      result = had_memcached_lock_ ? NewHold::CommitResult::acquire_again
                                   : NewHold::CommitResult::committed;
      return std::nullopt;
    }
    const RoutedLock lock(new_hold_.keys_.specs[0]);
    if (cancelled) throw_cancelled(lock);
    if (wait_.has_deadline_passed()) return std::nullopt;
    return NextStep{wait_.next_check(Clock::time_point::max()), &lock.server()};
  }
  void abandon() noexcept override {}

  NewHold::CommitResult result = NewHold::CommitResult::timed_out;

 private:
  NewHold& new_hold_;
  const WaitContext& wait_;
  const bool had_memcached_lock_;
  std::list<Waiter>::iterator queue_position_;
};

/// Before waiting for other threads, this function releases any keys that it holds in memcached, so
/// that they do not block other processes during the wait. In that case it returns `acquire_again`
/// after the wait.
HoldTable::NewHold::CommitResult HoldTable::NewHold::commit_when_no_conflict(ThreadDriver& driver) {
  const bool has_memcached_lock = std::ranges::any_of(hold().keys, &KeyHold::is_locked);
  {
    const auto state = table_.state_.lock();
    const bool may_conflict = is_hold_thread_owned_ && !is_reentry_ &&
                              keys_.first().options.on_unavailable == OnUnavailable::proceed;
    if (!may_conflict || (!conflicts_with_other_hold(*state, has_memcached_lock) &&
                          (has_memcached_lock || state->waiters.empty()))) {
      commit(*state);
      return CommitResult::committed;
    }
  }
  if (has_memcached_lock) {
    (void)hold().leave(ReleaseMode::to_release);
    (void)release(std::exchange(hold().leases_to_release, {}),
                  {.await = Await::if_contended, .honor_at_least = false});
    hold().prepare(keys_.specs.size());
    is_used_concurrently_ = true;
  }
  WaitForOtherThreads wait(*this, driver.wait(), has_memcached_lock);
  driver.run(wait);
  return wait.result;
}

}  // namespace memcachedlock::detail
