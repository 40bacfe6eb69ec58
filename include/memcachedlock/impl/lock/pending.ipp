#include "pending.hpp"

#include <cstddef>

#include "../platform/thread_identity.hpp"
#include "../waiting/local_queue.hpp"
#include "../waiting/wait_warnings.hpp"
#include "memcachedlock/detail/calls/outer_attempt.hpp"

namespace memcachedlock::detail {

namespace {

/// Returns whether `max_pending` may reject the call. Work that was already admitted once is
/// exempt: a retry of the application's transaction, or a call whose owner holds or has reserved
/// the key.
PendingCall::Limit pending_limit_for(const LockSpec& spec, const OwnerId& owner) {
  if (spec.options.max_pending == 0 || !spec.is_reentrant()) return PendingCall::Limit::applies;
  const bool was_admitted_before =
      was_key_used_by_earlier_attempt(spec) || ReentryTable::instance().has(spec, owner);
  return was_admitted_before ? PendingCall::Limit::waived : PendingCall::Limit::applies;
}

/// Makes fail-open locks bypass a slow server by opening its circuit breaker. Does so if a round
/// trip takes at least `network_timeout_fraction` of the network timeout, and the calls for the key
/// are queuing because of that latency (PROTOCOL.md, "Circuit breaker").
void open_breaker_if_server_is_slow(const RoutedLock& contended_lock,
                                    double network_timeout_fraction) {
  Server& server = contended_lock.server();
  const Clock::duration round_trip_time = server.round_trips().smoothed();
  const bool is_slow =
      round_trip_time >= network_timeout_fraction * server.options().operation_timeout;
  if (!contended_lock->is_fail_open() || !is_slow || !contended_lock.is_slowed_by_server()) return;

  const auto breaker_scope = contended_lock->breaker_scope();
  server.open_breaker(
      CircuitBreaker::State::slow,
      Unavailable(fmt::format(
          "{} responds too slowly for the queue of \"{}\": a round trip takes {} ms", server.name(),
          contended_lock->key.text(), round_trip_time / std::chrono::milliseconds(1))));
  LocalQueue::wake(*contended_lock);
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
      hold.unregister_pending_calls();
      report_overload(RoutedLock(spec));
      return RoutedLock(spec);
    }

    // If the key has reached `max_pending` because its server is slow, treat the server as down, so
    // that fail-open calls run without the lock instead of being rejected. Do this only if the
    // server is very slow, because without the lock most calls on a hot key would conflict.
    if (call->took_last_pending_slot()) open_breaker_if_server_is_slow(RoutedLock(spec), 2.0 / 3);
  }
  return std::nullopt;
}

/// The latency threshold is lower than in join_pending_calls(), which acts only when a key reaches
/// `max_pending`. A waiting multi-key acquire keeps its earlier keys locked, so other calls queue
/// up on those keys too. The blocked calls are then spread over many keys, and can use up all
/// application threads before any key reaches `max_pending`.
void bypass_server_if_slow(const RoutedLock& contended_lock) {
  if (contended_lock->options.max_pending > 0)
    open_breaker_if_server_is_slow(contended_lock, 1.0 / 3);
}

}  // namespace memcachedlock::detail
