#include "pending.hpp"

#include <cstddef>

#include "../platform/thread_identity.hpp"
#include "../waiting/local_queue.hpp"
#include "../waiting/wait_warnings.hpp"
#include "memcachedlock/detail/calls/outer_attempt.hpp"

namespace memcachedlock::detail {

namespace {

/// Waives `max_pending` for a call that was already admitted once: an outer transaction that is
/// retried, or an owner that holds or has reserved the key.
PendingCall::Limit limit_for(const LockSpec& spec, const OwnerId& owner) {
  if (spec.options.max_pending == 0 || !spec.is_reentrant()) return PendingCall::Limit::applies;
  const bool was_admitted = repeats_outer_call(spec) || ReentryTable::instance().has(spec, owner);
  return was_admitted ? PendingCall::Limit::waived : PendingCall::Limit::applies;
}

/// Opens the circuit breaker for fail-open locks if a round trip takes at least this fraction of
/// the network timeout, and this latency is what makes the key's queue long (PROTOCOL.md, "Circuit
/// breaker").
void open_breaker_if_server_is_slow(const RoutedLock& busy, double timeout_fraction) {
  Server& server = busy.server();
  const Clock::duration round_trip = server.round_trips().smoothed();
  const bool is_slow = round_trip >= timeout_fraction * server.options().operation_timeout;
  if (!busy->is_fail_open() || !is_slow || !busy.is_slowed_by_server()) return;

  const auto breaker_scope = busy->breaker_scope();
  server.open_breaker(
      CircuitBreaker::State::slow,
      Unavailable(
          fmt::format("{} responds too slowly for the queue of \"{}\": a round trip takes {} ms",
                      server.name(), busy->key.text(), round_trip / std::chrono::milliseconds(1))));
  LocalQueue::wake(*busy);
}

}  // namespace

std::optional<RoutedLock> join_pending_calls(const LockKeys& keys, LockHold& hold,
                                             const WaitContext& wait) {
  if (!hold.is_on_loop) hold.thread_hold_counter = this_thread_hold_counter();
  for (std::size_t index = 0; index < keys.specs.size(); ++index) {
    const SharedSpec& spec = keys.specs[index];
    hold.pending_calls[index] =
        PendingCall::join(spec, hold.owner, limit_for(*spec, hold.owner), wait.deadline);
    const std::optional<PendingCall>& call = hold.pending_calls[index];
    if (!call) {
      hold.leave_pending_calls();
      report_overload(RoutedLock(spec));
      return RoutedLock(spec);
    }

    // A server that responds just within the timeout would get more calls rejected than one that is
    // down. The threshold is high because a moderately slow server is still better than none:
    // without the lock, most calls on a hot key would conflict.
    if (call->has_filled_queue()) open_breaker_if_server_is_slow(RoutedLock(spec), 2.0 / 3);
  }
  return std::nullopt;
}

/// A set that has to wait holds its earlier keys for several round trips. With a slow server, waits
/// therefore spread from key to key and occupy all threads before any queue is full, so the breaker
/// opens at a lower latency than in join_pending_calls().
void note_wait_of_set(const RoutedLock& busy) {
  if (busy->options.max_pending > 0) open_breaker_if_server_is_slow(busy, 1.0 / 3);
}

}  // namespace memcachedlock::detail
