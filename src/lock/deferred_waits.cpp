#include "memcachedlock/deferred_waits.hpp"

#include <algorithm>
#include <map>
#include <utility>
#include <vector>

#include "../acquire/limits.hpp"
#include "../platform/fork_guarded.hpp"
#include "../platform/thread_identity.hpp"
#include "lock_core.hpp"

namespace memcachedlock {

namespace detail {

/// One attempt of an outer transaction.
struct OuterAttempt {
  struct NextWait {
    std::vector<SharedSpec> keys;  ///< of one owner
    std::chrono::milliseconds reservation;
    CallLimits limits;
    bool is_last;  ///< no attempt follows that could throw its error
  };
  struct State {
    std::vector<SharedSpec> used;
    std::optional<NextWait> next_wait;
    LockCore::Limit timed_out_after;  ///< set if the wait before this attempt was in vain
  };
  ForkGuarded<State> state;  // a fiber may go on in another thread
};

namespace {

/// Returns null if the thread has several, because a call may then belong to any of them.
std::shared_ptr<OuterAttempt> attempt_of_this_thread() {
  ThreadBelongings* const all = belongings_of_this_thread(BelongingKind::outer_attempt);
  if (all == nullptr) return nullptr;
  std::erase_if(*all, [](const Belonging& one) { return one.object.expired(); });
  if (all->size() != 1) return nullptr;
  return std::static_pointer_cast<OuterAttempt>(all->front().object.lock());
}

std::shared_ptr<const LockKeys> in_locking_order(const std::vector<SharedSpec>& specs) {
  std::map<std::pair<std::string_view, std::string_view>, SharedSpec> sorted;
  for (const SharedSpec& spec : specs) sorted[{spec->key.item(), spec->cluster->name()}] = spec;
  auto set = std::make_shared<LockKeys>();
  *set = {SmallArray<SharedSpec>(sorted.size()), true};
  std::ranges::transform(sorted, set->specs.begin(), [](const auto& one) { return one.second; });
  return set;
}

/// Returns the shortest limit of the call and its keys if that has passed, and otherwise nothing.
LockCore::Limit acquire_and_reserve(const OuterAttempt::NextWait& wait) {
  LockCore::Limit limit = wait.limits.time_left();
  std::chrono::milliseconds reservation = wait.reservation;
  for (const SharedSpec& spec : wait.keys) {
    ReentryTable::instance().drop_reservation(*spec, spec->options.owner.resolved());
    if (const auto own = longest_wait(*spec)) limit = std::min(*own, limit.value_or(*own));
    reservation = std::min(reservation, spec->options.timeout);
  }
  LockCore all(in_locking_order(wait.keys));
  if (all.try_lock(LockCore::Access::as_configured, limit, wait.limits.stop)) {
    all.reserve(reservation);
    return std::nullopt;
  }
  if (!wait.is_last) return limit;
  if (wait.limits.is_late()) wait.limits.give_up(all.keys()->first().key.given());
  raise_timed_out(all.lock_at());
}

}  // namespace

void note_outer_lock(LockRef held) {
  const auto attempt = attempt_of_this_thread();
  if (!attempt) return;
  const auto state = attempt->state.lock();
  for (const SharedSpec& spec : held.core().keys()->specs) state->used.push_back(spec);
}

bool defer_wait(LockRef busy, std::chrono::milliseconds reservation, const CallLimits& limits,
                bool is_last_attempt) {
  const auto attempt = attempt_of_this_thread();
  if (!attempt) return false;
  const LockKeys& wanted = *busy.core().keys();
  const auto state = attempt->state.lock();
  if (const auto waited = std::exchange(state->timed_out_after, std::nullopt)) {
    const auto limit = longest_wait(wanted.first());
    if (limit && *limit <= *waited) raise_timed_out(busy.core().lock_at());
    return false;
  }
  std::vector<SharedSpec> keys = state->used;
  std::erase_if(keys, [&](const SharedSpec& spec) {
    return spec->options.owner != wanted.first().options.owner;
  });
  // With a wait still to come, the attempt has caught its conflict, and may never be aborted.
  if (keys.empty() || state->next_wait) return false;
  if (is_last_attempt) keys.clear();
  keys.insert(keys.end(), wanted.specs.begin(), wanted.specs.end());
  state->next_wait = {std::move(keys), reservation, limits, is_last_attempt};
  return true;
}

}  // namespace detail

DeferredWaits::DeferredWaits() : attempt_(std::make_shared<detail::OuterAttempt>()) {
  (void)detail::this_thread_life();
  (void)detail::attempt_of_this_thread();  // forgets those that have ended
  detail::belongings_of_this_thread(detail::BelongingKind::outer_attempt)->push_back({0, attempt_});
}

void DeferredWaits::wait() {
  const auto wait = std::exchange(*attempt_->state.lock(), {}).next_wait;
  if (!wait) return;
  try {
    const auto timed_out_after = detail::acquire_and_reserve(*wait);
    attempt_->state.lock()->timed_out_after = timed_out_after;
  } catch (const Error&) {  // otherwise the wrapped call meets it, whose caller may expect it
    if (wait->is_last) throw;
  }
}

}  // namespace memcachedlock
