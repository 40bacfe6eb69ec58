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

HoldTable::List::iterator HoldTable::Holds::find(List& holds, const ThreadToken& thread,
                                                 HoldFilter filter) const noexcept {
  const auto own = std::ranges::find_if(holds, [&](const LockHold& hold) {
    const auto holder_thread = hold.thread.lock();
    return holder_thread == nullptr || holder_thread == thread;
  });
  const bool was_handed_over =
      own == holds.end() && filter == HoldFilter::own_or_handed_over && !is_shared;
  return was_handed_over ? holds.begin() : own;
}

void HoldTable::Holds::open_to_all_threads() noexcept {
  for (LockHold& hold : held) {
    hold.thread.reset();
    for (const KeyHold& key : hold.keys) {
      if (key.kind == KeyHold::Kind::acquired) key.lease->self_wait.is_possible = false;
    }
  }
  is_shared = false;
}

void HoldTable::Holds::wake_next() const {
  if (!waiters.empty()) waiters.front().wake();
}

void HoldTable::take_all(HoldTable& other) noexcept {
  Holds taken = std::exchange(*other.holds_.lock(), {});
  taken.open_to_all_threads();
  *holds_.lock() = std::move(taken);
}

void HoldTable::take_own(HoldTable& other) noexcept {
  Holds taken;
  {
    const auto thread = existing_thread_token();
    const auto holds = other.holds_.lock();
    const auto next = [&] {
      return holds->find(holds->held, thread, HoldFilter::own_or_handed_over);
    };
    for (auto hold = next(); hold != holds->held.end(); hold = next()) {
      taken.held.splice(taken.held.end(), holds->held, hold);
    }
    holds->wake_next();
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
  // A set keeps its leases in the spare hold, so that this thread can still call lost_keys().
  hold->thread = keys.is_set ? thread : nullptr;
  for (KeyHold& key : hold->keys) {
    if (!keys.is_set || !key.is_locked()) key = {};
  }
  holds->spare.splice(holds->spare.begin(), holds->held, hold);
  holds->wake_next();
  return DetachedHold{std::move(hold->leaving), outcome, std::move(hold->owner), hold->is_on_loop};
}

const std::vector<std::string>& HoldTable::lost_keys(const LockKeys& keys,
                                                     const ThreadToken& thread) {
  const auto holds = holds_.lock();
  const auto hold = holds->find(holds->spare, thread, HoldFilter::own_or_handed_over);
  if (hold == holds->spare.end()) return no_lost_keys;
  std::vector<std::string> lost;
  for (std::size_t index = 0; index < hold->keys.size(); ++index) {
    const auto& lease = hold->keys[index].lease;
    if (lease && lease->was_lost()) lost.push_back(keys.specs[index]->key.given());
  }
  if (lost != hold->lost_keys) hold->lost_keys = std::move(lost);
  return hold->lost_keys;
}

std::shared_ptr<const LockKeys> HoldTable::as_shared(const LockKeys& keys) {
  if (auto cached = holds_.lock()->shared_keys) return cached;
  auto created = std::make_shared<LockKeys>();
  *created = {SmallArray<SharedSpec>(keys.specs.size()), keys.is_set};
  std::ranges::transform(keys.specs, created->specs.begin(), &LockSpec::as_shared);
  return holds_.lock()->shared_keys = std::move(created);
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
  const auto outer = holds->find(holds->held, thread, HoldFilter::own);
  is_inner_ = outer != holds->held.end();
  // A thread that reenters the object adopts the holds that were open to all threads.
  for (LockHold& hold : holds->held) {
    if (is_inner_ && is_thread_owned_ && !hold.is_on_loop && hold.thread.expired())
      hold.thread = thread;
  }
  if (is_inner_ && !spec.is_reentrant()) {
    throw std::system_error(std::make_error_code(std::errc::resource_deadlock_would_occur),
                            fmt::format("memcachedlock: \"{}\" is already held by this object; use "
                                        "an RLock for reentrant locking",
                                        spec.key.text()));
  }

  auto next = holds->find(holds->spare, thread, HoldFilter::own);
  if (next == holds->spare.end()) next = holds->spare.emplace(next);
  next->prepare(keys.specs.size());
  next->thread = is_thread_owned_ ? thread : nullptr;
  next->is_on_loop = wait_mode == WaitMode::event_loop;
  next->is_exclusive = spec.capacity == exclusive;
  if (is_inner_) {
    next->owner = outer->owner;
    for (std::size_t index = 0; index < keys.specs.size(); ++index) {
      if (!outer->keys[index].is_locked()) next->keys[index] = outer->keys[index];
    }
  } else if (next->is_on_loop && !spec.has_shared_owner()) {
    if (!holds->loop_owner) holds->loop_owner = std::make_unique<OwnerId>(OwnerId::unique());
    next->owner = *holds->loop_owner;
  } else {
    next->owner = spec.options.owner.resolved();
  }

  hold_.splice(hold_.begin(), holds->spare, next);
  if (!is_inner_ && (!holds->held.empty() || holds->acquiring > 0)) holds->is_shared = true;
  is_object_shared_ = holds->is_shared;
  if (is_thread_owned_) ++holds->acquiring;
}

HoldTable::NewHold::~NewHold() {
  if (hold_.empty() || !is_thread_owned_) return;
  hold().leave_pending_calls();
  std::ranges::fill(hold().keys, KeyHold{});
  hold().thread.reset();
  const auto holds = table_.holds_.lock();
  --holds->acquiring;
  holds->spare.splice(holds->spare.end(), hold_);
}

void HoldTable::NewHold::commit() noexcept { commit(*table_.holds_.lock()); }

void HoldTable::NewHold::commit(Holds& holds) noexcept {
  assert(std::ranges::none_of(hold().keys,
                              [](const KeyHold& key) { return key.kind == KeyHold::Kind::none; }));
  hold().generation = process_generation();
  if (is_thread_owned_) --holds.acquiring;
  for (const KeyHold& key : hold().keys) {
    if (is_thread_owned_ && key.kind == KeyHold::Kind::acquired) note_own_lease(key.lease);
  }
  for (const auto& call : hold().pending_calls) {
    if (call && keys_.first().is_reentrant()) call->allow_reentry();
  }
  holds.held.splice(holds.held.begin(), hold_);
}

/// Returns whether an existing hold excludes the new one. If memcached has granted the new hold
/// (`is_locked`), holds whose lease was lost are ignored, as they would be by another process.
bool HoldTable::NewHold::conflicts(const Holds& holds, bool is_locked) {
  return std::ranges::any_of(holds.held, [&](const LockHold& other) {
    return (hold().is_exclusive || other.is_exclusive) && !other.is_inherited() &&
           !(is_locked && other.is_lost());
  });
}

/// Waits in FIFO order until no hold of another thread conflicts with the new hold.
class HoldTable::ObjectWait final : public Operation {
 public:
  ObjectWait(NewHold& next, const WaitContext& wait, bool is_locked)
      : new_hold_(next), wait_(wait), is_locked_(is_locked) {
    const auto holds = new_hold_.table_.holds_.lock();
    const unsigned generation = process_generation();
    std::erase_if(holds->waiters,
                  [&](const Waiter& waiter) { return waiter.generation != generation; });
    position_ = holds->waiters.insert(holds->waiters.end(), {wait.wake, generation});
  }
  ~ObjectWait() override {
    const auto holds = new_hold_.table_.holds_.lock();
    holds->waiters.erase(position_);
    holds->wake_next();
  }

  std::optional<NextStep> step(bool cancelled) override {
    if (const auto holds = new_hold_.table_.holds_.lock();
        position_ == holds->waiters.begin() && !new_hold_.conflicts(*holds, is_locked_)) {
      if (!is_locked_) new_hold_.commit(*holds);
      result = is_locked_ ? NewHold::AdmitResult::acquire_again : NewHold::AdmitResult::admitted;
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
  const bool is_locked_;
  std::list<Waiter>::iterator position_;
};

/// Before waiting for other threads, this function releases the keys that memcached has granted, so
/// that they do not block other processes. The caller must then acquire them again.
HoldTable::NewHold::AdmitResult HoldTable::NewHold::admit(ThreadDriver& driver) {
  const bool is_locked = std::ranges::any_of(hold().keys, &KeyHold::is_locked);
  {
    const auto holds = table_.holds_.lock();
    const bool may_conflict = is_thread_owned_ && !is_inner_ &&
                              keys_.first().options.on_unavailable == OnUnavailable::proceed;
    if (!may_conflict || (!conflicts(*holds, is_locked) && (is_locked || holds->waiters.empty()))) {
      commit(*holds);
      return AdmitResult::admitted;
    }
  }
  if (is_locked) {
    (void)hold().leave(ReleaseMode::to_release);
    (void)release(std::exchange(hold().leaving, {}),
                  {.await = Await::if_contended, .honor_at_least = false});
    hold().prepare(keys_.specs.size());
    is_object_shared_ = true;
  }
  ObjectWait wait(*this, driver.wait(), is_locked);
  driver.run(wait);
  return wait.result;
}

}  // namespace memcachedlock::detail
