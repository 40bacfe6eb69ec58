// Decides when a call inside an outer transaction waits for its lock. An outer transaction is one
// that the application has begun and retries itself, and an attempt is one run of it. These rules
// ensure progress rather than safety, because the store protects the data.
//
// A call that had to wait for its lock does not run, because the previous holder has probably
// changed the rows that the transaction has read. It reserves the lock and throws its conflict
// exception instead.
//
// A transaction that waits while it holds locks and database rows can deadlock, so defer_wait()
// lets only the first call of an attempt wait inline, that is, inside the call. A later call that
// finds its lock held throws its conflict exception, which aborts the transaction.
// DeferredWaits::wait() then acquires all keys of the attempt as one set, in the global lock order,
// and reserves them (keeps them locked) for the next attempt. If it acquired only the contended
// key, each attempt could find a different key locked. A wait is deferred only if the thread has
// exactly one DeferredWaits.
//
// The wait for one contended key goes through these states:
//
//   none         -> DeferredWait  defer_wait() postpones the wait
//   DeferredWait -> none          wait() has reserved the keys
//   DeferredWait -> FailedWait    wait() ran into a timeout, a deadlock or an outage
//   either       -> none          the next call for the key takes over the wait, inline
#include "memcachedlock/deferred_waits.hpp"

#include <algorithm>
#include <map>
#include <optional>
#include <span>
#include <string_view>
#include <utility>

#include "../acquire/acquire_errors.hpp"
#include "../acquire/limits.hpp"
#include "../base/failure.hpp"
#include "../platform/fork_guarded.hpp"
#include "../platform/thread_identity.hpp"
#include "lock_core.hpp"
#include "memcachedlock/lock_set.hpp"

namespace memcachedlock {

namespace detail {

/// A set of keys in the global lock order, which sorts by memcached item name and then by cluster
/// name. Both string views point into the LockSpec that they map to.
using OrderedKeys = std::map<std::pair<std::string_view, std::string_view>, SharedSpec>;

/// The state of the current attempt of an outer transaction.
struct OuterAttempt {
  /// A wait that this attempt has deferred to DeferredWaits::wait().
  struct DeferredWait {
    OrderedKeys keys;            ///< all keys to acquire, which have the same owner
    OrderedKeys contended_keys;  ///< the keys of the call that threw its conflict exception
    std::chrono::milliseconds reservation;
    CallLimits limits;
    bool is_last_attempt;  ///< no attempt follows, so wait() must throw any error itself
  };
  /// Describes a wait that the previous attempt deferred, and that ended without getting the locks.
  struct FailedWait {
    OrderedKeys contended_keys;
    LockCore::WaitTimeout elapsed_timeout;  ///< empty if the cause was a deadlock or an outage
  };
  /// Where a call with a timeout or a stop token waits for a contended lock. Normally, the wait is
  /// deferred until the transaction has aborted. Once a deferred wait has timed out or been
  /// canceled, such calls wait inside the call instead, so that the transaction body gets the error
  /// and can catch it and skip the key.
  enum class BoundedWaitPolicy { deferred, wait_inline };

  /// Each attempt starts with a new State. Only `bounded_wait_policy`, `failed_wait` and
  /// `earlier_attempt_keys` carry information from earlier attempts.
  struct State {
    BoundedWaitPolicy bounded_wait_policy = BoundedWaitPolicy::deferred;
    std::optional<FailedWait> failed_wait = {};
    /// The keys that earlier attempts of this transaction acquired or waited for.
    OrderedKeys earlier_attempt_keys = {};
    std::optional<DeferredWait> deferred_wait = {};
    OrderedKeys acquired_keys = {};  ///< the keys that this attempt has acquired
    /// Whether a call waited for its lock inside the transaction and reserved it for the retry.
    bool has_reserved_lock_for_retry = false;
    bool is_last_attempt = false;  ///< run_transaction() will not retry after this attempt
    bool will_be_retried = false;  ///< run_transaction() retries after this attempt
  };
  // The state needs a mutex because a fiber may resume in another thread.
  ForkGuarded<State> state;
};

namespace {

/// Returns the OuterAttempt of each live DeferredWaits that the calling thread has created, with
/// the most recently created one last.
std::span<const ThreadObject> outer_attempts_of_this_thread() {
  ThreadObjects* const attempts = objects_of_this_thread(ThreadObjectKind::outer_attempt);
  if (attempts == nullptr) return {};
  std::erase_if(*attempts, [](const ThreadObject& item) { return item.object.expired(); });
  return *attempts;
}

OrderedKeys::key_type lock_order_key(const LockSpec& spec) {
  return {spec.key.item(), spec.cluster->name()};
}

void add_keys(OrderedKeys& destination, const LockKeys& keys) {
  for (const SharedSpec& spec : keys.specs) destination.try_emplace(lock_order_key(*spec), spec);
}

bool contains_all_keys(const OrderedKeys& superset, const LockKeys& keys) {
  return std::ranges::all_of(
      keys.specs, [&](const SharedSpec& spec) { return superset.contains(lock_order_key(*spec)); });
}

std::shared_ptr<const LockKeys> to_lock_keys(const OrderedKeys& keys) {
  auto set = std::make_shared<LockKeys>();
  *set = {SmallArray<SharedSpec>(keys.size()), true};
  std::ranges::transform(keys, set->specs.begin(), [](const auto& item) { return item.second; });
  return set;
}

/// Acquires the keys of a deferred wait, and reserves them for the next attempt of the transaction.
/// Waits until the call's deadline or the shortest `max_wait` of any key, whichever comes first.
/// Returns nullopt if all keys were acquired.
std::optional<OuterAttempt::FailedWait> acquire_and_reserve(
    const OuterAttempt::DeferredWait& wait) {
  LockCore::WaitTimeout wait_timeout = wait.limits.time_left();
  std::chrono::milliseconds reservation = wait.reservation;
  for (const auto& [order_key, spec] : wait.keys) {
    // Release any key that is still reserved from an earlier attempt. Holding it while waiting for
    // a key that sorts before it would violate the lock order and could deadlock.
    ReentryTable::instance().drop_reservation(*spec, detail::resolve_owner(spec->options.owner));
    if (const auto key_max_wait = max_wait_of(*spec))
      wait_timeout = std::min(*key_max_wait, wait_timeout.value_or(*key_max_wait));
    reservation = std::min(reservation, spec->options.timeout);
  }

  LockCore multi_key_lock(to_lock_keys(wait.keys));
  if (!multi_key_lock.lock_within(wait_timeout, wait.limits))
    return OuterAttempt::FailedWait{wait.contended_keys, wait_timeout};

  const bool holds_all_keys = multi_key_lock.owns_lock();
  multi_key_lock.reserve(reservation);
  if (holds_all_keys) return std::nullopt;
  return OuterAttempt::FailedWait{wait.contended_keys, std::nullopt};
}

/// Returns whether the failed `wait` has already lasted as long as LockOptions::max_wait allows for
/// `requested_keys`, so that the call must time out instead of waiting again.
bool has_used_up_max_wait(const OuterAttempt::FailedWait& wait, const LockKeys& requested_keys) {
  const LockCore::WaitTimeout max_wait = max_wait_of(requested_keys.first());
  return max_wait && wait.elapsed_timeout && *max_wait <= *wait.elapsed_timeout;
}

}  // namespace

OuterTransaction::OuterTransaction(const DeferredWaits& waits) : attempt_(waits.attempt_) {}

OuterTransaction OuterTransaction::of_this_thread() {
  return outer_attempts_of_this_thread().size() == 1 ? innermost() : OuterTransaction(nullptr);
}

OuterTransaction OuterTransaction::innermost() {
  const auto attempts = outer_attempts_of_this_thread();
  if (attempts.empty()) return OuterTransaction(nullptr);
  return OuterTransaction(std::static_pointer_cast<OuterAttempt>(attempts.back().object.lock()));
}

void OuterTransaction::note_last_attempt() const {
  if (attempt_) attempt_->state.lock()->is_last_attempt = true;
}

bool OuterTransaction::is_last_attempt() const {
  return attempt_ && attempt_->state.lock()->is_last_attempt;
}

void OuterTransaction::note_retry() const {
  if (attempt_) attempt_->state.lock()->will_be_retried = true;
}

bool OuterTransaction::was_restarted_by_wait() const {
  if (!attempt_) return false;
  const auto state = attempt_->state.lock();
  return state->has_reserved_lock_for_retry || state->deferred_wait;
}

void OuterTransaction::note_lock(LockRef held) const {
  if (!attempt_) return;
  const auto state = attempt_->state.lock();
  // Remember at most LockSet::max_keys keys, because DeferredWaits::wait() acquires them as one
  // set. Further keys are not reserved for the retry, so each of them may cost another attempt.
  if (state->acquired_keys.size() < LockSet::max_keys)
    add_keys(state->acquired_keys, *held.core().keys());
}

bool OuterTransaction::was_key_used_by_earlier_attempt(const LockSpec& spec) const {
  if (!attempt_) return false;
  const auto state = attempt_->state.lock();
  const auto key = lock_order_key(spec);
  return state->earlier_attempt_keys.contains(key) && !state->acquired_keys.contains(key);
}

void OuterTransaction::note_reservation() const {
  if (attempt_) attempt_->state.lock()->has_reserved_lock_for_retry = true;
}

OuterWait OuterTransaction::defer_wait(LockRef contended, std::chrono::milliseconds reservation,
                                       const CallLimits& limits, bool is_last_attempt) const {
  if (!attempt_) return OuterWait::now;
  const LockKeys& requested_keys = *contended.core().keys();
  const auto state = attempt_->state.lock();

  // A deferred wait is still outstanding. So an earlier call threw its conflict exception to abort
  // the transaction, but the transaction body caught the exception and continued. The transaction
  // may never abort, in which case DeferredWaits::wait() never runs. This call therefore waits for
  // the lock itself.
  if (state->deferred_wait) {
    if (!contains_all_keys(state->deferred_wait->contended_keys, requested_keys))
      return OuterWait::now;
    state->deferred_wait.reset();
    return OuterWait::now_and_run;
  }

  // The deferred wait for these keys has just failed, and deferring again would fail the same way.
  if (state->failed_wait && contains_all_keys(state->failed_wait->contended_keys, requested_keys)) {
    const auto failed_wait = std::exchange(state->failed_wait, std::nullopt);
    if (!has_used_up_max_wait(*failed_wait, requested_keys)) return OuterWait::now;
    throw_if_any_guarded(contended);
    throw_timed_out(contended.core().routed_lock());
  }

  // The application's transaction body may catch TimedOut or Cancelled in order to skip a contended
  // key and commit without it. It can do so only if the call waits inline, because deferring the
  // wait aborts the transaction. If every attempt deferred, the transaction would never commit. A
  // call that can time out or be canceled therefore waits inline if a deferred wait has already
  // timed out or been canceled, or if this is the last attempt.
  const bool can_time_out_or_cancel =
      max_wait_of(requested_keys.first()) || limits.deadline || limits.stop.stop_possible();
  const bool policy_requires_inline_wait =
      state->bounded_wait_policy == OuterAttempt::BoundedWaitPolicy::wait_inline;
  if (can_time_out_or_cancel && (policy_requires_inline_wait || is_last_attempt))
    return OuterWait::now;

  // The deferred wait acquires its keys as one set, which has a single owner, so drop the keys of
  // other owners. If no key is left, this owner has locked nothing yet and can wait here without a
  // deadlock.
  OrderedKeys keys = state->acquired_keys;
  std::erase_if(keys, [&](const auto& item) {
    return item.second->options.owner != requested_keys.first().options.owner;
  });
  if (keys.empty()) return OuterWait::now;

  // After the last attempt, the library does not retry, but the application may have its own retry
  // loop. In that case, reserve only the contended keys and not those acquired so far.
  OrderedKeys contended_keys;
  add_keys(contended_keys, requested_keys);
  if (is_last_attempt) keys.clear();
  add_keys(keys, requested_keys);
  state->deferred_wait = {std::move(keys), std::move(contended_keys), reservation, limits,
                          is_last_attempt};
  return OuterWait::later;
}

}  // namespace detail

DeferredWaits::DeferredWaits() : attempt_(std::make_shared<detail::OuterAttempt>()) {
  (void)detail::this_thread_token();
  // Called only to remove destroyed DeferredWaits objects from the thread's list.
  (void)detail::outer_attempts_of_this_thread();
  detail::objects_of_this_thread(detail::ThreadObjectKind::outer_attempt)->push_back({0, attempt_});
}

void DeferredWaits::wait() {
  using BoundedWaitPolicy = detail::OuterAttempt::BoundedWaitPolicy;
  auto previous_state = std::exchange(*attempt_->state.lock(), {});

  // Remember the keys of earlier attempts, so that `max_pending` does not reject a retry that locks
  // them again. Do so only if the same transaction is being retried. One DeferredWaits may serve
  // many transactions, and a new transaction must be subject to `max_pending`.
  if (previous_state.will_be_retried || previous_state.has_reserved_lock_for_retry ||
      previous_state.deferred_wait) {
    previous_state.earlier_attempt_keys.merge(previous_state.acquired_keys);
    if (previous_state.deferred_wait)
      previous_state.earlier_attempt_keys.merge(
          detail::OrderedKeys(previous_state.deferred_wait->contended_keys));
    attempt_->state.lock()->earlier_attempt_keys = std::move(previous_state.earlier_attempt_keys);
  }

  // Carry `bounded_wait_policy` over only if the previous attempt reserved a lock, because the next
  // attempt is then certain to be a retry of the same transaction. A new transaction starts with
  // the default policy.
  if (previous_state.has_reserved_lock_for_retry)
    attempt_->state.lock()->bounded_wait_policy = previous_state.bounded_wait_policy;
  if (!previous_state.deferred_wait) return;

  try {
    auto failed_wait = detail::acquire_and_reserve(*previous_state.deferred_wait);
    const auto state = attempt_->state.lock();
    if (failed_wait && failed_wait->elapsed_timeout)
      state->bounded_wait_policy = BoundedWaitPolicy::wait_inline;
    state->failed_wait = std::move(failed_wait);
  } catch (const Error& error) {
    // If the transaction will be retried, swallow the error. The next attempt requests the same
    // lock and gets the error there, inside the transaction body, where the application expects to
    // catch it.
    if (previous_state.deferred_wait->is_last_attempt) throw;
    if (detail::is_instance_of<Cancelled>(error))
      attempt_->state.lock()->bounded_wait_policy = BoundedWaitPolicy::wait_inline;
  }
}

}  // namespace memcachedlock
