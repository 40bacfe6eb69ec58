// When a call in an outer transaction waits for its lock (PROTOCOL.md, "Rules of outer
// transactions").
//
// A transaction that waits while it has locks and rows can close a circle of waits. So
// defer_wait() lets only the first call of an attempt wait. A later call that finds its lock held
// throws its conflict, and the transaction is aborted. DeferredWaits::wait() then acquires all keys
// of the attempt as one set, in the usual order, and reserves them for the next attempt.
//
// The wait for one busy key goes through these states:
//
//   none --defer_wait()--> Deferred --wait()--> none      the keys are reserved
//                             |        '------> Failed    a limit, a deadlock or an outage ended it
//                             |                    |
//                             '------> none <------'      the next call for the key waits itself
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

/// The present attempt of an outer transaction.
struct OuterAttempt {
  /// A wait that this attempt has left to DeferredWaits::wait().
  struct Deferred {
    OrderedKeys keys;  ///< all that it acquires, which have one owner
    OrderedKeys busy;  ///< those of the call that has thrown its conflict
    std::chrono::milliseconds reservation;
    CallLimits limits;
    bool is_last;  ///< no attempt follows that could throw its error
  };
  /// A wait before this attempt that has ended without the locks.
  struct Failed {
    OrderedKeys busy;
    LockCore::Limit timed_out_after;  ///< nothing if a deadlock or an outage has ended it
  };
  /// Where calls with a time limit or a stop token wait. Once a limit has ended a deferred wait,
  /// the body may be one that skips busy keys.
  enum class LimitedWaits { deferred, in_the_call };

  /// Each attempt begins with a new state, and inherits only the first three fields.
  struct State {
    LimitedWaits limited_waits = LimitedWaits::deferred;
    std::optional<Failed> failed = {};
    OrderedKeys admitted = {};  ///< the keys that earlier attempts have used or waited for
    std::optional<Deferred> deferred = {};
    OrderedKeys used = {};      ///< the keys that this attempt has acquired
    bool has_reserved = false;  ///< a call has waited itself, so the transaction begins again
    bool is_last = false;       ///< run_transaction() will not begin again
    bool is_repeated = false;   ///< run_transaction() begins again after this attempt
  };
  ForkGuarded<State> state;  // a fiber may go on in another thread
};

namespace {

/// Returns the attempts of the calling thread, the innermost last.
std::span<const ThreadObject> attempts_of_this_thread() {
  ThreadObjects* const all = objects_of_this_thread(ThreadObjectKind::outer_attempt);
  if (all == nullptr) return {};
  std::erase_if(*all, [](const ThreadObject& one) { return one.object.expired(); });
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
std::optional<OuterAttempt::Failed> acquire_and_reserve(const OuterAttempt::Deferred& wait) {
  LockCore::Limit limit = wait.limits.time_left();
  std::chrono::milliseconds reservation = wait.reservation;
  for (const auto& [place, spec] : wait.keys) {
    // A reservation would hold a later key during the wait for an earlier one.
    ReentryTable::instance().drop_reservation(*spec, spec->options.owner.resolved());
    if (const auto own = max_wait_of(*spec)) limit = std::min(*own, limit.value_or(*own));
    reservation = std::min(reservation, spec->options.timeout);
  }

  LockCore all(as_one_set(wait.keys));
  if (!all.lock_within(limit, wait.limits.stop)) return OuterAttempt::Failed{wait.busy, limit};

  const bool has_all = all.owns_lock();
  all.reserve(reservation);
  if (has_all) return std::nullopt;
  return OuterAttempt::Failed{wait.busy, std::nullopt};
}

/// Whether a wait before this attempt has already used up the `max_wait` of a call.
bool has_used_up(const OuterAttempt::Failed& wait, const LockKeys& wanted) {
  const LockCore::Limit max_wait = max_wait_of(wanted.first());
  return max_wait && wait.timed_out_after && *max_wait <= *wait.timed_out_after;
}

}  // namespace

void note_last_attempt(DeferredWaits& waits) { waits.attempt_->state.lock()->is_last = true; }

void note_retry(DeferredWaits& waits) { waits.attempt_->state.lock()->is_repeated = true; }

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

  // The body has caught the conflict of a deferred wait and goes on, so it may never be aborted.
  if (state->deferred) {
    if (!has_all_keys(state->deferred->busy, wanted)) return OuterWait::now;
    state->deferred.reset();
    return OuterWait::now_and_run;
  }

  // Another wait between two attempts would end in the same way.
  if (state->failed && has_all_keys(state->failed->busy, wanted)) {
    const auto failed = std::exchange(state->failed, std::nullopt);
    if (!has_used_up(*failed, wanted)) return OuterWait::now;
    raise_if_any_guarded(busy);
    raise_timed_out(busy.core().routed_lock());
  }

  // A body may catch TimedOut or Cancelled, and skip the key. If each such key cost an attempt, or
  // if no attempt follows, it would never commit.
  const bool has_limit =
      max_wait_of(wanted.first()) || limits.deadline || limits.stop.stop_possible();
  const bool may_skip_keys = state->limited_waits == OuterAttempt::LimitedWaits::in_the_call;
  if (has_limit && (may_skip_keys || is_last_attempt)) return OuterWait::now;

  // One set has one owner. A transaction that has no lock of it yet can't close a circle of waits.
  OrderedKeys keys = state->used;
  std::erase_if(keys, [&](const auto& one) {
    return one.second->options.owner != wanted.first().options.owner;
  });
  if (keys.empty()) return OuterWait::now;

  // After a last attempt, only the busy keys are reserved, for a retry loop of the caller.
  OrderedKeys own;
  add_keys(own, wanted);
  if (is_last_attempt) keys.clear();
  add_keys(keys, wanted);
  state->deferred = {std::move(keys), std::move(own), reservation, limits, is_last_attempt};
  return OuterWait::later;
}

}  // namespace detail

DeferredWaits::DeferredWaits() : attempt_(std::make_shared<detail::OuterAttempt>()) {
  (void)detail::this_thread_token();
  (void)detail::attempt_of_this_thread();  // forgets those that have ended
  detail::objects_of_this_thread(detail::ThreadObjectKind::outer_attempt)->push_back({0, attempt_});
}

void DeferredWaits::wait() {
  using LimitedWaits = detail::OuterAttempt::LimitedWaits;
  auto ended = std::exchange(*attempt_->state.lock(), {});

  // One object may serve many transactions, and `max_pending` must be able to refuse a new one. It
  // does not refuse one that comes back for its keys.
  if (ended.is_repeated || ended.has_reserved || ended.deferred) {
    ended.admitted.merge(ended.used);
    if (ended.deferred) ended.admitted.merge(detail::OrderedKeys(ended.deferred->busy));
    attempt_->state.lock()->admitted = std::move(ended.admitted);
  }

  // Only an attempt that has reserved a lock passes on where limited calls wait, because a
  // transaction surely goes on after it.
  if (ended.has_reserved) attempt_->state.lock()->limited_waits = ended.limited_waits;
  if (!ended.deferred) return;

  try {
    auto failed = detail::acquire_and_reserve(*ended.deferred);
    const auto state = attempt_->state.lock();
    if (failed && failed->timed_out_after) state->limited_waits = LimitedWaits::in_the_call;
    state->failed = std::move(failed);
  } catch (const Error& error) {
    // The next attempt meets the error again in the wrapped call, where its caller may expect it.
    if (ended.deferred->is_last) throw;
    if (detail::is_instance_of<Cancelled>(error))
      attempt_->state.lock()->limited_waits = LimitedWaits::in_the_call;
  }
}

}  // namespace memcachedlock
