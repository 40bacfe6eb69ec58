#include "memcachedlock/deferred_waits.hpp"

#include <algorithm>
#include <map>
#include <optional>
#include <span>
#include <string_view>
#include <utility>

#include "../acquire/limits.hpp"
#include "../base/failure.hpp"
#include "../platform/fork_guarded.hpp"
#include "../platform/thread_identity.hpp"
#include "lock_core.hpp"
#include "memcachedlock/lock_set.hpp"

namespace memcachedlock {

namespace detail {

/// Keys, each only once, in the order in which they are locked. A name is a view of its spec.
using OrderedKeys = std::map<std::pair<std::string_view, std::string_view>, SharedSpec>;

/// The attempts of an outer transaction.
struct OuterAttempt {
  struct NextWait {
    OrderedKeys keys;  ///< of one owner
    OrderedKeys busy;  ///< those of the call that has left its wait for later
    std::chrono::milliseconds reservation;
    CallLimits limits;
    bool is_last;  ///< no attempt follows that could throw its error
  };
  /// A wait between two attempts that has ended without the locks.
  struct VainWait {
    OrderedKeys busy;
    LockCore::Limit timed_out_after;  ///< nothing if a deadlock or an outage has ended it
  };
  struct State {
    OrderedKeys used;
    std::optional<NextWait> next_wait;
    std::optional<VainWait> vain_wait;  ///< before this attempt
    bool has_given_up = false;          ///< a limit has ended such a wait in this transaction
    bool has_reserved = false;          ///< this attempt has waited, and so will begin again
    bool is_last = false;
  };
  ForkGuarded<State> state;  // a fiber may go on in another thread
};

namespace {

/// Returns the attempts of the calling thread, the innermost last.
std::span<const Belonging> attempts_of_this_thread() {
  ThreadBelongings* const all = belongings_of_this_thread(BelongingKind::outer_attempt);
  if (all == nullptr) return {};
  std::erase_if(*all, [](const Belonging& one) { return one.object.expired(); });
  return *all;
}

/// Returns null if the thread has several, because a call may then belong to any of them.
std::shared_ptr<OuterAttempt> attempt_of_this_thread() {
  const auto all = attempts_of_this_thread();
  if (all.size() != 1) return nullptr;
  return std::static_pointer_cast<OuterAttempt>(all.front().object.lock());
}

OrderedKeys::key_type place_in_order(const LockSpec& spec) {
  return {spec.key.item(), spec.cluster->name()};
}

void add_keys(OrderedKeys& to, const LockKeys& keys) {
  for (const SharedSpec& spec : keys.specs) to.try_emplace(place_in_order(*spec), spec);
}

bool has_all_keys(const OrderedKeys& among, const LockKeys& keys) {
  return std::ranges::all_of(
      keys.specs, [&](const SharedSpec& spec) { return among.contains(place_in_order(*spec)); });
}

std::shared_ptr<const LockKeys> as_one_set(const OrderedKeys& keys) {
  auto set = std::make_shared<LockKeys>();
  *set = {SmallArray<SharedSpec>(keys.size()), true};
  std::ranges::transform(keys, set->specs.begin(), [](const auto& one) { return one.second; });
  return set;
}

/// Waits for the shortest limit of the call and its keys. Returns nothing if it has got them all.
std::optional<OuterAttempt::VainWait> acquire_and_reserve(const OuterAttempt::NextWait& wait) {
  LockCore::Limit limit = wait.limits.time_left();
  std::chrono::milliseconds reservation = wait.reservation;
  for (const auto& [place, spec] : wait.keys) {
    ReentryTable::instance().drop_reservation(*spec, spec->options.owner.resolved());
    if (const auto own = longest_wait(*spec)) limit = std::min(*own, limit.value_or(*own));
    reservation = std::min(reservation, spec->options.timeout);
  }

  LockCore all(as_one_set(wait.keys));
  if (!all.try_lock(LockCore::Access::as_configured, limit, wait.limits.stop))
    return OuterAttempt::VainWait{wait.busy, limit};

  const bool has_all = all.owns_lock();
  all.reserve(reservation);
  if (has_all) return std::nullopt;
  return OuterAttempt::VainWait{wait.busy, std::nullopt};
}

/// Whether a wait before this attempt has already used up the `max_wait` of a call.
bool has_used_up(const OuterAttempt::VainWait& wait, const LockKeys& wanted) {
  const LockCore::Limit max_wait = longest_wait(wanted.first());
  return max_wait && wait.timed_out_after && *max_wait <= *wait.timed_out_after;
}

}  // namespace

void note_last_attempt(DeferredWaits& waits) { waits.attempt_->state.lock()->is_last = true; }

bool is_last_outer_attempt() {
  const auto all = attempts_of_this_thread();
  if (all.empty()) return false;
  const auto innermost = std::static_pointer_cast<OuterAttempt>(all.back().object.lock());
  return innermost && innermost->state.lock()->is_last;
}

void note_outer_lock(LockRef held) {
  const auto attempt = attempt_of_this_thread();
  if (!attempt) return;
  const auto state = attempt->state.lock();
  // A wait takes these keys as one set. Each further key may cost an attempt.
  if (state->used.size() < LockSet::max_keys) add_keys(state->used, *held.core().keys());
}

void note_outer_reservation() {
  if (const auto attempt = attempt_of_this_thread()) attempt->state.lock()->has_reserved = true;
}

OuterWait defer_wait(LockRef busy, std::chrono::milliseconds reservation, const CallLimits& limits,
                     bool is_last_attempt) {
  const auto attempt = attempt_of_this_thread();
  if (!attempt) return OuterWait::now;
  const LockKeys& wanted = *busy.core().keys();
  const auto state = attempt->state.lock();

  // The body has caught the conflict of a deferred wait and goes on, so it may never be aborted.
  if (state->next_wait) {
    if (!has_all_keys(state->next_wait->busy, wanted)) return OuterWait::now;
    state->next_wait.reset();
    return OuterWait::made_up;
  }

  // Another wait between two attempts would end in the same way.
  if (state->vain_wait && has_all_keys(state->vain_wait->busy, wanted)) {
    const auto vain = std::exchange(state->vain_wait, std::nullopt);
    if (has_used_up(*vain, wanted)) raise_timed_out(busy.core().lock_at());
    return OuterWait::now;
  }

  // A body may catch TimedOut or Cancelled, and skip the key. If each such key cost an attempt, or
  // if no attempt follows, it would never commit.
  const bool has_limit =
      longest_wait(wanted.first()) || limits.deadline || limits.stop.stop_possible();
  if (has_limit && (state->has_given_up || is_last_attempt)) return OuterWait::now;

  // One set has one owner. A transaction that has no lock of it yet can't close a circle of waits.
  OrderedKeys keys = state->used;
  std::erase_if(keys, [&](const auto& one) {
    return one.second->options.owner != wanted.first().options.owner;
  });
  if (keys.empty()) return OuterWait::now;

  OrderedKeys own;
  add_keys(own, wanted);
  if (is_last_attempt) keys.clear();
  add_keys(keys, wanted);
  state->next_wait = {std::move(keys), std::move(own), reservation, limits, is_last_attempt};
  return OuterWait::later;
}

}  // namespace detail

DeferredWaits::DeferredWaits() : attempt_(std::make_shared<detail::OuterAttempt>()) {
  (void)detail::this_thread_life();
  (void)detail::attempt_of_this_thread();  // forgets those that have ended
  detail::belongings_of_this_thread(detail::BelongingKind::outer_attempt)->push_back({0, attempt_});
}

void DeferredWaits::wait() {
  const auto wait = [&] {
    const auto state = attempt_->state.lock();
    state->used.clear();
    state->vain_wait.reset();
    // One object may serve many transactions, and any other attempt may have been the last of one.
    if (!std::exchange(state->has_reserved, false)) state->has_given_up = false;
    return std::exchange(state->next_wait, std::nullopt);
  }();
  if (!wait) return;

  try {
    auto vain = detail::acquire_and_reserve(*wait);
    const auto state = attempt_->state.lock();
    if (vain && vain->timed_out_after) state->has_given_up = true;
    state->vain_wait = std::move(vain);
  } catch (const Error& error) {
    if (wait->is_last) throw;
    // The wrapped call meets the error again, and its caller may expect it there.
    if (detail::is_a<Cancelled>(error)) attempt_->state.lock()->has_given_up = true;
  }
}

}  // namespace memcachedlock
