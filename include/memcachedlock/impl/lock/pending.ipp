#include "pending.hpp"

#include <cstddef>

#include "../platform/thread_identity.hpp"
#include "../waiting/local_queue.hpp"
#include "../waiting/wait_warnings.hpp"
#include "memcachedlock/detail/calls/outer_attempt.hpp"

namespace memcachedlock::detail {

namespace {

/// An outer transaction that comes back for a key was admitted before. So was a reservation.
PendingCall::Limit limit_for(const LockSpec& spec, const OwnerId& owner) {
  if (spec.options.max_pending == 0 || !spec.is_reentrant()) return PendingCall::Limit::applies;
  const bool is_back = repeats_outer_call(spec) || ReentryTable::instance().has(spec, owner);
  return is_back ? PendingCall::Limit::waived : PendingCall::Limit::applies;
}

/// Lets soft locks skip the server if a round trip takes this `share` of its timeout, and is what
/// makes the queue of the key long (PROTOCOL.md, "Skipped servers").
void skip_server_if_it_is_to_blame(const RoutedLock& busy, double share) {
  Server& server = busy.server();
  const Clock::duration round_trip = server.round_trips().smoothed();
  const bool is_slow = round_trip >= share * server.options().operation_timeout;
  if (!busy->is_fail_open() || !is_slow || !busy.is_slowed_by_server()) return;

  const auto skips = busy->breaker_scope();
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
  for (std::size_t at = 0; at < keys.specs.size(); ++at) {
    const SharedSpec& spec = keys.specs[at];
    hold.pending_calls[at] =
        PendingCall::join(spec, hold.owner, limit_for(*spec, hold.owner), wait.deadline);
    const std::optional<PendingCall>& call = hold.pending_calls[at];
    if (!call) {
      hold.leave_pending_calls();
      report_overload(RoutedLock(spec));
      return RoutedLock(spec);
    }

    // A server that only just answers in time would cost more calls than a dead one. A faster one
    // is still better than none, because a busy key would drown in conflicts.
    if (call->has_filled_queue()) skip_server_if_it_is_to_blame(RoutedLock(spec), 2.0 / 3);
  }
  return std::nullopt;
}

/// A set that has to wait keeps its keys for several round trips. So behind a slow server the waits
/// spread from key to key, and occupy all threads before any queue is full.
void note_wait_of_set(const RoutedLock& busy) {
  if (busy->options.max_pending > 0) skip_server_if_it_is_to_blame(busy, 1.0 / 3);
}

}  // namespace memcachedlock::detail
