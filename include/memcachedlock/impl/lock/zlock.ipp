// The non-template parts of ZLock: option validation, warnings and retry backoff.
#include "memcachedlock/zlock.hpp"

#include <fmt/format.h>

#include <algorithm>

#include "../platform/process.hpp"
#include "../platform/thread_identity.hpp"
#include "lock_core.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

void check_zlock_options(const ZLockOptions& options) {
  if (options.first_lease.count() < 0) {
    throw InvalidOption(
        fmt::format("ZLockOptions::first_lease is {} ms; it must be 0 (the default) or more",
                    options.first_lease.count()));
  }
  if (options.max_attempts < 1) {
    throw InvalidOption(fmt::format("ZLockOptions::max_attempts is {}; it must be at least 1",
                                    options.max_attempts));
  }
  const bool uses_reservation = options.transaction == Transaction::outside;
  if (options.reservation.count() <= 0 ||
      (uses_reservation && options.reservation > options.timeout)) {
    throw InvalidOption(
        fmt::format("ZLockOptions::reservation is {} ms; it must be more than 0 and, with "
                    "Transaction::outside, no longer than the timeout, {} ms",
                    options.reservation.count(), options.timeout.count()));
  }
}

void warn_of_last_conflict(LockRef lock, const Lease& first_attempt_lease, int attempts) noexcept {
  // Do not warn if only one attempt is allowed, because the caller (such as an outer with_zlock())
  // then does the retrying. If the lock was not held throughout, conflicts are expected.
  if (attempts == 1 || !first_attempt_lease.owns_lock()) return;

  const RoutedLock routed_lock = lock.core().routed_lock();
  routed_lock.warn(
      WarningKind::conflict_under_lock,
      "a call conflicted in all {} of its attempts, although it held \"{}\"; check for writers "
      "that do not use this lock or cannot reach memcached, a transaction that began before the "
      "call, or reads of other rows, such as a sequential scan of a small table under SERIALIZABLE",
      attempts, routed_lock->key.text());
}

void warn_of_no_retry(LockRef lock, Repetition no_retry_reason) noexcept {
  const RoutedLock routed_lock = lock.core().routed_lock();
  routed_lock.warn(
      WarningKind::no_retry,
      "a call under \"{}\" is not retried after its conflict, because it may have moved from "
      "an argument that {}; take the argument by const reference, in a function that is not a "
      "template",
      routed_lock->key.text(),
      no_retry_reason == Repetition::move_only
          ? "cannot be copied"
          : "may be of a derived class, which a copy would slice");
}

void warn_of_returned_conflict(LockRef lock) noexcept {
  const RoutedLock routed_lock = lock.core().routed_lock();
  routed_lock.warn(WarningKind::wrong_result,
                   "a function under \"{}\" returned its conflict type, but only a thrown "
                   "conflict is retried; return it as the error of a std::expected, or use "
                   "ConflictResult<predicate> to retry on a return value",
                   routed_lock->key.text());
}

std::shared_ptr<const void> stay_pending(LockRef held) {
  const LockCore& core = held.core();
  const OwnerId owner = core.holds().visit(
      existing_thread_token(), HoldFilter::own_or_transferred,
      [](const LockHold* hold, bool) { return hold != nullptr ? hold->owner : OwnerId(); });

  auto pending_calls = std::make_shared<std::vector<std::optional<PendingCall>>>();
  for (const SharedSpec& spec : core.keys()->specs)
    pending_calls->push_back(
        PendingCall::join(spec, owner, PendingCall::Limit::waived, std::nullopt));
  return pending_calls;
}

/// Returns an exponential backoff with jitter. Without the jitter, writers that run unlocked would
/// retry at the same time and conflict again.
std::chrono::milliseconds retry_pause(int attempt) {
  const int max_pause_ms = std::min(1 << std::min(attempt, 6), 50);
  return random_time_below(std::chrono::milliseconds(max_pause_ms + 1));
}

}  // namespace memcachedlock::detail
