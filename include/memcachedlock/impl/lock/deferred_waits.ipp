// Decides when a call inside an outer transaction waits for its lock (PROTOCOL.md, "Rules of outer
// transactions").
//
// A transaction that waits while it holds locks and database rows can deadlock, so defer_wait()
// lets only the first call of an attempt wait. A later call that finds its lock held throws its
// conflict exception, which aborts the transaction. DeferredWaits::wait() then acquires all keys of
// the attempt as one set, in the global lock order, and reserves them for the next attempt.
//
// The wait for one contended key goes through these states:
//
//   none --defer_wait()--> Deferred --wait()--> none      the keys are reserved
//                             |        '------> Failed    timeout, deadlock or outage
//                             |                    |
//                             '------> none <------'      the next call for the key waits inline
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

/// A set of keys in the global lock order. The string views in each map key point into the spec
/// that it maps to.
using OrderedKeys = std::map<std::pair<std::string_view, std::string_view>, SharedSpec>;

/// The state of the current attempt of an outer transaction.
struct OuterAttempt {
  /// A wait that this attempt has deferred to DeferredWaits::wait().
  struct Deferred {
    OrderedKeys keys;  ///< all keys to acquire, which have the same owner
    OrderedKeys busy;  ///< the keys of the call that threw its conflict exception
    std::chrono::milliseconds reservation;
    CallLimits limits;
    bool is_last;  ///< no attempt follows, so wait() must throw any error itself
  };
  /// A deferred wait that preceded this attempt and did not get its locks.
  struct Failed {
    OrderedKeys busy;
    LockCore::Limit timed_out_after;  ///< empty if the cause was a deadlock or an outage
  };
  /// Where calls with a timeout or a stop token wait. Once a deferred wait has timed out or been
  /// canceled, such calls wait inline, because the transaction body may be one that catches the
  /// error and skips contended keys.
  enum class LimitedWaits { deferred, in_the_call };

  /// Each attempt begins with a new state, and inherits only the first three fields.
  struct State {
    LimitedWaits limited_waits = LimitedWaits::deferred;
    std::optional<Failed> failed = {};
    OrderedKeys admitted = {};  ///< the keys that earlier attempts have used or waited for
    std::optional<Deferred> deferred = {};
    OrderedKeys used = {};      ///< the keys that this attempt has acquired
    bool has_reserved = false;  ///< a call waited inline and reserved its lock, so a retry follows
    bool is_last = false;       ///< run_transaction() will not retry after this attempt
    bool is_repeated = false;   ///< run_transaction() retries after this attempt
  };
  // The state needs a mutex because a fiber may resume in another thread.
  ForkGuarded<State> state;
};

namespace {

/// Returns the attempts of the calling thread, the innermost last.
std::span<const ThreadObject> attempts_of_this_thread() {
  ThreadObjects* const attempts = objects_of_this_thread(ThreadObjectKind::outer_attempt);
  if (attempts == nullptr) return {};
  std::erase_if(*attempts, [](const ThreadObject& item) { return item.object.expired(); });
  return *attempts;
}

/// Returns the calling thread's attempt, or null if it has none. Also returns null if it has
/// several, because a call could then belong to any of them.
std::shared_ptr<OuterAttempt> attempt_of_this_thread() {
  const auto attempts = attempts_of_this_thread();
  if (attempts.size() != 1) return nullptr;
  return std::static_pointer_cast<OuterAttempt>(attempts.front().object.lock());
}

OrderedKeys::key_type place_in_order(const LockSpec& spec) {
  return {spec.key.item(), spec.cluster->name()};
}

void add_keys(OrderedKeys& to, const LockKeys& keys) {
  for (const SharedSpec& spec : keys.specs) to.try_emplace(place_in_order(*spec), spec);
}

bool has_all_keys(const OrderedKeys& known_keys, const LockKeys& keys) {
  return std::ranges::all_of(keys.specs, [&](const SharedSpec& spec) {
    return known_keys.contains(place_in_order(*spec));
  });
}

std::shared_ptr<const LockKeys> as_one_set(const OrderedKeys& keys) {
  auto set = std::make_shared<LockKeys>();
  *set = {SmallArray<SharedSpec>(keys.size()), true};
  std::ranges::transform(keys, set->specs.begin(), [](const auto& item) { return item.second; });
  return set;
}

/// Acquires and reserves the keys of a deferred wait. The timeout is the shortest among those of
/// the call and of the keys. Returns nullopt if all keys were acquired.
std::optional<OuterAttempt::Failed> acquire_and_reserve(const OuterAttempt::Deferred& wait) {
  LockCore::Limit limit = wait.limits.time_left();
  std::chrono::milliseconds reservation = wait.reservation;
  for (const auto& [place, spec] : wait.keys) {
    // Drop any existing reservation, which would hold a later key while the set waits for an
    // earlier one and so violate the lock order.
    ReentryTable::instance().drop_reservation(*spec, spec->options.owner.resolved());
    if (const auto key_max_wait = max_wait_of(*spec))
      limit = std::min(*key_max_wait, limit.value_or(*key_max_wait));
    reservation = std::min(reservation, spec->options.timeout);
  }

  LockCore key_set(as_one_set(wait.keys));
  if (!key_set.lock_within(limit, wait.limits.stop)) return OuterAttempt::Failed{wait.busy, limit};

  const bool has_all = key_set.owns_lock();
  key_set.reserve(reservation);
  if (has_all) return std::nullopt;
  return OuterAttempt::Failed{wait.busy, std::nullopt};
}

/// Returns whether the failed wait already lasted for the whole `max_wait` of the `wanted` keys.
bool has_used_up(const OuterAttempt::Failed& wait, const LockKeys& wanted) {
  const LockCore::Limit max_wait = max_wait_of(wanted.first());
  return max_wait && wait.timed_out_after && *max_wait <= *wait.timed_out_after;
}

}  // namespace

void note_last_attempt(DeferredWaits& waits) { waits.attempt_->state.lock()->is_last = true; }

void note_retry(DeferredWaits& waits) { waits.attempt_->state.lock()->is_repeated = true; }

bool is_last_outer_attempt() {
  const auto attempts = attempts_of_this_thread();
  if (attempts.empty()) return false;
  const auto innermost = std::static_pointer_cast<OuterAttempt>(attempts.back().object.lock());
  return innermost && innermost->state.lock()->is_last;
}

void note_outer_lock(LockRef held) {
  const auto attempt = attempt_of_this_thread();
  if (!attempt) return;
  const auto state = attempt->state.lock();
  // A deferred wait acquires these keys as one set, so their number is limited. Each key beyond the
  // limit may cost the transaction another attempt.
  if (state->used.size() < LockSet::max_keys) add_keys(state->used, *held.core().keys());
}

bool repeats_outer_call(const LockSpec& spec) {
  const auto attempt = attempt_of_this_thread();
  if (!attempt) return false;
  const auto state = attempt->state.lock();
  const auto key = place_in_order(spec);
  return state->admitted.contains(key) && !state->used.contains(key);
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

  // The transaction body caught the conflict exception of a deferred wait and continued. The
  // transaction may therefore never abort, and DeferredWaits::wait() may never run, so wait inline.
  if (state->deferred) {
    if (!has_all_keys(state->deferred->busy, wanted)) return OuterWait::now;
    state->deferred.reset();
    return OuterWait::now_and_run;
  }

  // The deferred wait for these keys has just failed, and deferring again would fail the same way.
  if (state->failed && has_all_keys(state->failed->busy, wanted)) {
    const auto failed = std::exchange(state->failed, std::nullopt);
    if (!has_used_up(*failed, wanted)) return OuterWait::now;
    raise_if_any_guarded(busy);
    raise_timed_out(busy.core().routed_lock());
  }

  // The transaction body may catch TimedOut or Cancelled and skip the key. It would never commit if
  // each skipped key cost an attempt, or if no attempt follows, so such a call waits inline.
  const bool has_limit =
      max_wait_of(wanted.first()) || limits.deadline || limits.stop.stop_possible();
  const bool may_skip_keys = state->limited_waits == OuterAttempt::LimitedWaits::in_the_call;
  if (has_limit && (may_skip_keys || is_last_attempt)) return OuterWait::now;

  // All keys of a set must have the same owner, so keep only the keys of this call's owner. If the
  // attempt has used none, waiting inline cannot deadlock.
  OrderedKeys keys = state->used;
  std::erase_if(keys, [&](const auto& item) {
    return item.second->options.owner != wanted.first().options.owner;
  });
  if (keys.empty()) return OuterWait::now;

  // After the last attempt, only the contended keys are reserved, for the benefit of a retry loop
  // in the caller.
  OrderedKeys busy_keys;
  add_keys(busy_keys, wanted);
  if (is_last_attempt) keys.clear();
  add_keys(keys, wanted);
  state->deferred = {std::move(keys), std::move(busy_keys), reservation, limits, is_last_attempt};
  return OuterWait::later;
}

}  // namespace detail

DeferredWaits::DeferredWaits() : attempt_(std::make_shared<detail::OuterAttempt>()) {
  (void)detail::this_thread_token();
  // Called for its side effect of pruning the thread's expired attempts.
  (void)detail::attempt_of_this_thread();
  detail::objects_of_this_thread(detail::ThreadObjectKind::outer_attempt)->push_back({0, attempt_});
}

void DeferredWaits::wait() {
  using LimitedWaits = detail::OuterAttempt::LimitedWaits;
  auto previous = std::exchange(*attempt_->state.lock(), {});

  // Keys of earlier attempts are exempt from `max_pending`. Carry them over only if the same
  // transaction is retried, because one DeferredWaits may serve many transactions, and
  // `max_pending` must be able to reject a new one.
  if (previous.is_repeated || previous.has_reserved || previous.deferred) {
    previous.admitted.merge(previous.used);
    if (previous.deferred) previous.admitted.merge(detail::OrderedKeys(previous.deferred->busy));
    attempt_->state.lock()->admitted = std::move(previous.admitted);
  }

  // Carry `limited_waits` over only if the attempt has reserved a lock, because the next attempt
  // then certainly belongs to the same transaction.
  if (previous.has_reserved) attempt_->state.lock()->limited_waits = previous.limited_waits;
  if (!previous.deferred) return;

  try {
    auto failed = detail::acquire_and_reserve(*previous.deferred);
    const auto state = attempt_->state.lock();
    if (failed && failed->timed_out_after) state->limited_waits = LimitedWaits::in_the_call;
    state->failed = std::move(failed);
  } catch (const Error& error) {
    // If another attempt follows, swallow the error. That attempt runs into it again inside the
    // wrapped call, which is where the application expects it.
    if (previous.deferred->is_last) throw;
    if (detail::is_instance_of<Cancelled>(error))
      attempt_->state.lock()->limited_waits = LimitedWaits::in_the_call;
  }
}

}  // namespace memcachedlock
