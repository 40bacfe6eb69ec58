#include "load_shedding.hpp"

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
      OuterTransaction::of_this_thread().was_key_used_by_earlier_attempt(spec) ||
      ReentryTable::instance().has(spec, owner);
  return was_admitted_before ? PendingCall::Limit::waived : PendingCall::Limit::applies;
}

}  // namespace

std::optional<RoutedLock> join_pending_calls(const LockKeys& keys, LockHold& hold,
                                             const WaitContext& wait) {
  if (!hold.is_acquired_async) hold.thread_hold_counter = this_thread_hold_counter();
  for (std::size_t index = 0; index < keys.specs.size(); ++index) {
    const SharedSpec& spec = keys.specs[index];
    hold.pending_calls[index] =
        PendingCall::join(spec, hold.owner, pending_limit_for(*spec, hold.owner), wait.deadline);
    if (!hold.pending_calls[index]) {
      hold.unregister_pending_calls();
      report_overload(RoutedLock(spec));
      return RoutedLock(spec);
    }
  }
  return std::nullopt;
}

/// Waiting for a full queue would be too late, because calls that are spread over several keys can
/// occupy all application threads before any key reaches `max_pending`.
void bypass_server_if_slow(const RoutedLock& contended_lock) {
  Server& server = contended_lock.server();
  const bool sheds_load = contended_lock->is_fail_open() && contended_lock->options.max_pending > 0;
  if (!sheds_load || !server.is_slow() || !contended_lock.is_slowed_by_server()) return;

  server.sender().open_breaker(
      CircuitBreaker::State::slow,
      Unavailable(
          fmt::format("{} responds too slowly for the queue of \"{}\": a round trip takes {} ms",
                      server.name(), contended_lock->key.text(),
                      server.round_trips().smoothed() / std::chrono::milliseconds(1))));
  // The first waiter would otherwise not notice the open breaker until its next poll.
  LocalQueue::wake(*contended_lock);
}

}  // namespace memcachedlock::detail
