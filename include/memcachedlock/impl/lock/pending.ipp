#include "pending.hpp"

#include <cstddef>

#include "../platform/thread_identity.hpp"
#include "../waiting/local_queue.hpp"
#include "../waiting/wait_warnings.hpp"
#include "memcachedlock/detail/calls/outer_attempt.hpp"

namespace memcachedlock::detail {

namespace {

/// Returns whether `max_pending` applies to the call. It is waived for work that has already passed
/// the limit once: a retry of the application's transaction, or an owner that holds or has reserved
/// the key.
PendingCall::Limit pending_limit_for(const LockSpec& spec, const OwnerId& owner) {
  if (spec.options.max_pending == 0 || !spec.is_reentrant()) return PendingCall::Limit::applies;
  const bool was_admitted =
      was_key_used_by_earlier_attempt(spec) || ReentryTable::instance().has(spec, owner);
  return was_admitted ? PendingCall::Limit::waived : PendingCall::Limit::applies;
}

/// Makes fail-open locks bypass a slow server by opening its circuit breaker. Does so if a round
/// trip takes at least `timeout_fraction` of the network timeout, and the calls for the key are
/// queuing because of that latency (PROTOCOL.md, "Circuit breaker").
void open_breaker_if_server_is_slow(const RoutedLock& contended, double timeout_fraction) {
  Server& server = contended.server();
  const Clock::duration round_trip = server.round_trips().smoothed();
  const bool is_slow = round_trip >= timeout_fraction * server.options().operation_timeout;
  if (!contended->is_fail_open() || !is_slow || !contended.is_slowed_by_server()) return;

  const auto breaker_scope = contended->breaker_scope();
  server.open_breaker(
      CircuitBreaker::State::slow,
      Unavailable(fmt::format(
          "{} responds too slowly for the queue of \"{}\": a round trip takes {} ms", server.name(),
          contended->key.text(), round_trip / std::chrono::milliseconds(1))));
  LocalQueue::wake(*contended);
}

}  // namespace

std::optional<RoutedLock> join_pending_calls(const LockKeys& keys, LockHold& hold,
                                             const WaitContext& wait) {
  if (!hold.is_acquired_async) hold.thread_hold_counter = this_thread_hold_counter();
  for (std::size_t index = 0; index < keys.specs.size(); ++index) {
    const SharedSpec& spec = keys.specs[index];
    hold.pending_calls[index] =
        PendingCall::join(spec, hold.owner, pending_limit_for(*spec, hold.owner), wait.deadline);
    const std::optional<PendingCall>& call = hold.pending_calls[index];
    if (!call) {
      hold.leave_pending_calls();
      report_overload(RoutedLock(spec));
      return RoutedLock(spec);
    }

    // If the queue is full because the server is slow, bypass the server. Otherwise `max_pending`
    // would reject calls that would simply run unlocked if the server were down. Bypass only a very
    // slow server, because without the lock most calls on a hot key would conflict.
    if (call->took_last_pending_slot()) open_breaker_if_server_is_slow(RoutedLock(spec), 2.0 / 3);
  }
  return std::nullopt;
}

/// A multi-key acquire that waits keeps its earlier keys locked for several round trips. On a slow
/// server, other calls then wait for those keys, and all threads can be blocked before any key
/// reaches `max_pending`. The latency threshold is therefore lower than in join_pending_calls().
void note_multi_key_wait(const RoutedLock& contended) {
  if (contended->options.max_pending > 0) open_breaker_if_server_is_slow(contended, 1.0 / 3);
}

}  // namespace memcachedlock::detail
