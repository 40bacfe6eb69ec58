#include "release_operation.hpp"

#include <cassert>
#include <new>
#include <utility>

#include "../base/event_buffer.hpp"
#include "../entry/cleanup_queue.hpp"
#include "../waiting/start_order.hpp"
#include "min_lock_time.hpp"
#include "set_release.hpp"

namespace memcachedlock::detail {

namespace {

/// Releases replicas at one server.
void release_replicas(std::span<ReleaseCall> calls, ReleaseOptions options) noexcept {
  assert(options.await != Await::never);
  const EventBuffer buffer;

  // unlock() may return without waiting for the server's response only if a background thread can
  // verify the removal later.
  const Server& server = calls.front().replica->routed_lock().server();
  if (options.await == Await::if_contended && !may_defer_release_check(server, calls.size()))
    options.await = Await::always;

  for (ReleaseCall& call : calls) call.replica->end_lease_locally(call, options);

  // reserve_for_min_lock_time() and release_set() set the outcome of each key that they
  // handle, and the loop below releases the other keys one by one.
  reserve_for_min_lock_time(calls);
  if (calls.size() > 1) release_set(calls, options.await);

  for (ReleaseCall& call : calls) {
    if (!call.outcome) call.replica->remove_or_hand_off(call, options.await);
    call.replica->conclude_release(call);
  }
  retry_failed_reservations(calls);
}

/// Calls release_replicas() in a background thread of the server. Returns false if that thread
/// cannot be started.
bool release_in_background(const std::shared_ptr<SingleLease>& replica,
                           ReleaseOptions options) noexcept {
  class ReleaseTask final : public Scheduler::Task {
   public:
    ReleaseTask(std::shared_ptr<SingleLease> lease, ReleaseOptions release_options)
        : options_(release_options) {
      options_.await = Await::always;
      if (const RoutedLock& lock = lease->routed_lock(); !lock.is_breaker_open())
        start_ticket_.emplace(std::span(&lock.spec(), 1), lock.server());
      call_.replica = std::move(lease);
    }
    /// If a request has timed out since this task was queued, the release fails fast instead of
    /// waiting for another timeout.
    std::optional<Scheduler::Times> run(std::chrono::milliseconds /*limit*/) override {
      const FailFastScope scope(queued_at_);
      release_replicas({&call_, 1}, options_);
      if (options_.warn_of_loss) call_.replica->warn_if_lost();
      start_ticket_.reset();
      return std::nullopt;
    }
    void on_stop() override { (void)run({}); }

   private:
    ReleaseOptions options_;
    ReleaseCall call_;
    std::optional<StartTicket> start_ticket_;
    const Clock::time_point queued_at_ = Clock::now();
  };
  try {
    return replica->routed_lock().server().acquire_scheduler().schedule(
        std::make_shared<ReleaseTask>(replica, options), Scheduler::Times::high_priority());
  } catch (const std::exception&) {
    return false;
  }
}

}  // namespace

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
      if (!release_in_background(call.replica, options)) break;
      call.outcome = !is_breaker_open ? Release::released
                     : is_lost        ? Release::lost
                                      : Release::unavailable;
    }
    if (batch.empty()) return;
    // No background thread could be started, so release the remaining keys in this thread.
    options.await = Await::if_contended;
  }
  release_replicas(batch, options);
}

Release ReleaseOperation::finish() noexcept {
  Release outcome = Release::released;
  for_each_key([&](KeyLease& lease, std::span<const ReleaseCall> replicas) {
    assert(lease.is_inherited() || std::ranges::all_of(replicas, [](const ReleaseCall& call) {
             return call.outcome.has_value();
           }));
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
