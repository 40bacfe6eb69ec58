#include "level_table.hpp"

#include <fmt/format.h>

#include <cassert>
#include <system_error>
#include <utility>

#include "../acquire/limits.hpp"
#include "../acquire/self_wait.hpp"
#include "../lease/releasing.hpp"
#include "../platform/thread_identity.hpp"

namespace memcachedlock::detail {

namespace {

// With g++ 11, a vector can't be constinit. As a local static it would have a guard, which a fork
// can leave locked.
const std::vector<std::string> no_lost_keys;

}  // namespace

LevelTable::List::iterator LevelTable::Levels::find(List& levels, const ThreadLife& thread,
                                                    Whose whose) const noexcept {
  const auto own = std::ranges::find_if(levels, [&](const LockLevel& level) {
    const auto its = level.thread.lock();
    return its == nullptr || its == thread;
  });
  const bool was_handed_over =
      own == levels.end() && whose == Whose::own_or_handed_over && !is_shared;
  return was_handed_over ? levels.begin() : own;
}

void LevelTable::Levels::open() noexcept {
  for (LockLevel& level : held) {
    level.thread.reset();
    for (const KeyLevel& key : level.keys) {
      if (key.kind == KeyLevel::Kind::acquired) key.lease->self_wait.is_possible = false;
    }
  }
  is_shared = false;
}

void LevelTable::Levels::wake_next() const {
  if (!waiters.empty()) waiters.front().wake();
}

void LevelTable::take_all(LevelTable& other) noexcept {
  Levels taken = std::exchange(*other.levels_.lock(), {});
  taken.open();
  *levels_.lock() = std::move(taken);
}

void LevelTable::take_own(LevelTable& other) noexcept {
  Levels taken;
  {
    const auto thread = known_thread_life();
    const auto levels = other.levels_.lock();
    const auto next = [&] { return levels->find(levels->held, thread, Whose::own_or_handed_over); };
    for (auto level = next(); level != levels->held.end(); level = next()) {
      taken.held.splice(taken.held.end(), levels->held, level);
    }
    levels->wake_next();
  }
  taken.open();
  *levels_.lock() = std::move(taken);
}

void LevelTable::open() noexcept { levels_.lock()->open(); }

std::optional<Departure> LevelTable::leave(const LockKeys& keys, const ThreadLife& thread,
                                           Leaving how) noexcept {
  const auto levels = levels_.lock();
  const auto level = levels->find(levels->held, thread, Whose::own_or_handed_over);
  if (level == levels->held.end() || level->is_inherited()) return std::nullopt;
  const Release outcome = level->leave(how);
  level->leave_pending_calls();
  // A set keeps its leases for this thread, which may ask which of them were lost.
  level->thread = keys.is_set ? thread : nullptr;
  for (KeyLevel& key : level->keys) {
    if (!keys.is_set || !key.is_locked()) key = {};
  }
  levels->spare.splice(levels->spare.begin(), levels->held, level);
  levels->wake_next();
  return Departure{std::move(level->leaving), outcome, std::move(level->owner), level->is_on_loop};
}

const std::vector<std::string>& LevelTable::lost_keys(const LockKeys& keys,
                                                      const ThreadLife& thread) {
  const auto levels = levels_.lock();
  const auto level = levels->find(levels->spare, thread, Whose::own_or_handed_over);
  if (level == levels->spare.end()) return no_lost_keys;
  std::vector<std::string> lost;
  for (std::size_t at = 0; at < level->keys.size(); ++at) {
    const auto& lease = level->keys[at].lease;
    if (lease && lease->was_lost()) lost.push_back(keys.specs[at]->key.given());
  }
  if (lost != level->lost_keys) level->lost_keys = std::move(lost);
  return level->lost_keys;
}

std::shared_ptr<const LockKeys> LevelTable::as_shared(const LockKeys& keys) {
  if (auto known = levels_.lock()->shared_keys) return known;
  auto made = std::make_shared<LockKeys>();
  *made = {SmallArray<SharedSpec>(keys.specs.size()), keys.is_set};
  std::ranges::transform(keys.specs, made->specs.begin(), &LockSpec::as_shared);
  return levels_.lock()->shared_keys = std::move(made);
}

/// An event loop's acquire belongs to the lock object itself unless LockOptions::owner is set,
/// because a coroutine has no thread.
LevelTable::NewLevel::NewLevel(LevelTable& table, const LockKeys& keys, Waiting how)
    : table_(table),
      keys_(keys),
      is_of_thread_(how != Waiting::event_loop && !keys.first().has_common_owner()) {
  const LockSpec& spec = keys.first();
  const ThreadLife thread = is_of_thread_ ? this_thread_life() : known_thread_life();
  const auto levels = table.levels_.lock();
  std::erase_if(levels->held, [](const LockLevel& level) { return level.is_inherited(); });
  const auto outer = levels->find(levels->held, thread, Whose::own);
  is_inner_ = outer != levels->held.end();
  for (LockLevel& level : levels->held) {  // the thread takes open levels over
    if (is_inner_ && is_of_thread_ && !level.is_on_loop && level.thread.expired())
      level.thread = thread;
  }
  if (is_inner_ && !spec.reenters()) {
    throw std::system_error(std::make_error_code(std::errc::resource_deadlock_would_occur),
                            fmt::format("memcachedlock: \"{}\" is already held by this object; use "
                                        "an RLock for reentrant locking",
                                        spec.key.text()));
  }

  auto next = levels->find(levels->spare, thread, Whose::own);
  if (next == levels->spare.end()) next = levels->spare.emplace(next);
  next->prepare(keys.specs.size());
  next->thread = is_of_thread_ ? thread : nullptr;
  next->is_on_loop = how == Waiting::event_loop;
  next->is_exclusive = spec.capacity == exclusive;
  if (is_inner_) {
    next->owner = outer->owner;
    for (std::size_t at = 0; at < keys.specs.size(); ++at) {
      if (!outer->keys[at].is_locked()) next->keys[at] = outer->keys[at];
    }
  } else if (next->is_on_loop && !spec.has_common_owner()) {
    if (!levels->loop_owner) levels->loop_owner = std::make_unique<OwnerId>(OwnerId::unique());
    next->owner = *levels->loop_owner;
  } else {
    next->owner = spec.options.owner.resolved();
  }

  level_.splice(level_.begin(), levels->spare, next);
  if (!is_inner_ && (!levels->held.empty() || levels->acquiring > 0)) levels->is_shared = true;
  is_object_shared_ = levels->is_shared;
  if (is_of_thread_) ++levels->acquiring;
}

LevelTable::NewLevel::~NewLevel() {
  if (level_.empty() || !is_of_thread_) return;
  level().leave_pending_calls();
  std::ranges::fill(level().keys, KeyLevel{});
  level().thread.reset();
  const auto levels = table_.levels_.lock();
  --levels->acquiring;
  levels->spare.splice(levels->spare.end(), level_);
}

void LevelTable::NewLevel::commit() noexcept { commit(*table_.levels_.lock()); }

void LevelTable::NewLevel::commit(Levels& levels) noexcept {
  assert(std::ranges::none_of(
      level().keys, [](const KeyLevel& key) { return key.kind == KeyLevel::Kind::none; }));
  level().generation = process_generation();
  if (is_of_thread_) --levels.acquiring;
  for (const KeyLevel& key : level().keys) {
    if (is_of_thread_ && key.kind == KeyLevel::Kind::acquired) note_own_lease(key.lease);
  }
  for (const auto& call : level().pending) {
    if (call && keys_.first().reenters()) call->allow_reentry();
  }
  levels.held.splice(levels.held.begin(), level_);
}

/// A level that memcached has granted passes levels that are lost, as another process would.
bool LevelTable::NewLevel::conflicts(const Levels& levels, bool is_locked) {
  return std::ranges::any_of(levels.held, [&](const LockLevel& other) {
    return (level().is_exclusive || other.is_exclusive) && !other.is_inherited() &&
           !(is_locked && other.is_lost());
  });
}

/// Waits in the order of arrival until no level of another thread conflicts with a new one.
class LevelTable::ObjectWait final : public Operation {
 public:
  ObjectWait(NewLevel& next, const Wait& wait, bool is_locked)
      : next_(next), wait_(wait), is_locked_(is_locked) {
    const auto levels = next_.table_.levels_.lock();
    const unsigned generation = process_generation();
    std::erase_if(levels->waiters, [&](const Waiter& one) { return one.generation != generation; });
    place_ = levels->waiters.insert(levels->waiters.end(), {wait.wake, generation});
  }
  ~ObjectWait() override {
    const auto levels = next_.table_.levels_.lock();
    levels->waiters.erase(place_);
    levels->wake_next();
  }

  std::optional<Pending> step(bool cancelled) override {
    if (const auto levels = next_.table_.levels_.lock();
        place_ == levels->waiters.begin() && !next_.conflicts(*levels, is_locked_)) {
      if (!is_locked_) next_.commit(*levels);
      result = is_locked_ ? NewLevel::Entrance::acquire_again : NewLevel::Entrance::admitted;
      return std::nullopt;
    }
    const LockAt lock(next_.keys_.specs[0]);
    if (cancelled) raise_cancelled(lock);
    if (wait_.is_over()) return std::nullopt;
    return Pending{wait_.next_check(Clock::time_point::max()), &lock.server()};
  }
  void abandon() noexcept override {}

  NewLevel::Entrance result = NewLevel::Entrance::timed_out;

 private:
  NewLevel& next_;
  const Wait& wait_;
  const bool is_locked_;
  std::list<Waiter>::iterator place_;
};

/// Keys that memcached has granted are given back before a wait, so that they keep no other process
/// out.
LevelTable::NewLevel::Entrance LevelTable::NewLevel::admit(ThreadDriver& driver) {
  const bool is_locked = std::ranges::any_of(level().keys, &KeyLevel::is_locked);
  {
    const auto levels = table_.levels_.lock();
    const bool may_conflict = is_of_thread_ && !is_inner_ &&
                              keys_.first().options.on_unavailable == OnUnavailable::proceed;
    if (!may_conflict ||
        (!conflicts(*levels, is_locked) && (is_locked || levels->waiters.empty()))) {
      commit(*levels);
      return Entrance::admitted;
    }
  }
  if (is_locked) {
    (void)level().leave(Leaving::to_release);
    (void)release(std::exchange(level().leaving, {}),
                  {.await = Await::if_contended, .honour_at_least = false});
    level().prepare(keys_.specs.size());
    is_object_shared_ = true;
  }
  ObjectWait wait(*this, driver.wait(), is_locked);
  driver.run(wait);
  return wait.result;
}

}  // namespace memcachedlock::detail
