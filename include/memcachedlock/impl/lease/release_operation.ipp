#include "release_operation.hpp"

#include <cassert>
#include <new>

namespace memcachedlock::detail {

ReleaseOperation::ReleaseOperation(KeyLeases leases, ReleaseOptions options)
    : ServerBatches(leases, [](KeyLease& lease) { return lease.begin_release(); }),
      options_(options) {}

void ReleaseOperation::send(std::span<ReleaseCall> batch) noexcept {
  const RoutedLock& lock = batch.front().replica->routed_lock();
  const bool is_breaker_open = lock.is_breaker_open();
  ReleaseOptions options = options_;
  if (is_breaker_open || options.await == Await::never) {
    for (; !batch.empty(); batch = batch.subspan(1)) {
      ReleaseCall& call = batch.front();
      const bool is_lost = !lock->is_replica && !call.replica->is_held();
      call.replica->self_wait.holder = KeyLease::SelfWait::Holder::none;
      if (!call.replica->release_async(options)) break;
      call.outcome = !is_breaker_open ? Release::released
                     : is_lost        ? Release::lost
                                      : Release::unavailable;
    }
    if (batch.empty()) return;
    // No background thread could be started, so release the remaining keys in this thread.
    options.await = Await::if_contended;
  }
  SingleLease::release(batch, options);
}

Release ReleaseOperation::finish() noexcept {
  Release outcome = Release::released;
  for_each_key([&](KeyLease& lease, std::span<const ReleaseCall> replicas) {
    ReplicaOutcomes outcomes;
    for (const ReleaseCall& call : replicas) outcomes[call.rank] = call.outcome;
    const bool was_released_at_quorum =
        options_.await != Await::never &&
        std::cmp_greater_equal(std::ranges::count(outcomes, Release::released),
                               lease.spec().quorum_size());
    for (const ReleaseCall& call : replicas) {
      // If a quorum has acknowledged the release, those servers keep the key locked for the minimum
      // lock time (`at_least`). There is then no need to keep trying to reserve the key at a server
      // that did not respond.
      if (was_released_at_quorum && call.outcome == Release::unavailable)
        call.replica->waive_at_least();
    }
    // If an observer callback called fork() during the release, the child process must not modify
    // its parent's lease, so it only returns the outcome known so far.
    const bool is_inherited = lease.is_inherited();
    outcome = worse_outcome(outcome, is_inherited ? outcomes.front().value_or(Release::lost)
                                                  : lease.end_release(outcomes));
    if (options_.warn_of_loss && outcome == Release::lost) lease.warn_if_lost();
  });
  return outcome;
}

void ReleaseOperation::abandon() noexcept {
  options_.await = Await::never;
  run();
  (void)finish();
}

Release release(KeyLeases leases, ReleaseOptions options) noexcept {
  try {
    ReleaseOperation operation(leases, options);
    operation.run();
    return operation.finish();
  } catch (const std::bad_alloc&) {
    assert(leases.size() > 1);
    const auto half_count = leases.size() / 2;
    const Release first_half_outcome = release(leases.first(half_count), options);
    return worse_outcome(first_half_outcome, release(leases.subspan(half_count), options));
  }
}

}  // namespace memcachedlock::detail
