#include "pending.hpp"

#include <algorithm>
#include <new>

#include "../platform/thread_identity.hpp"
#include "../waiting/local_queue.hpp"
#include "../waiting/wait_warnings.hpp"
#include "memcachedlock/detail/calls/outer_attempt.hpp"

namespace memcachedlock::detail {

namespace {

// A slow call that runs unlocked delays its key for this long at most.
constexpr std::chrono::milliseconds longest_turn{400};

/// An outer transaction that comes back for a key was admitted before. So was a reservation.
PendingCall::Limit limit_for(const LockSpec& spec, const OwnerId& owner) {
  if (spec.options.max_pending == 0 || !spec.reenters()) return PendingCall::Limit::applies;
  const bool is_back = repeats_outer_call(spec) || ReentryTable::instance().has(spec, owner);
  return is_back ? PendingCall::Limit::waived : PendingCall::Limit::applies;
}

/// Lets soft locks skip the server if a round trip takes this `share` of its timeout, and is what
/// makes the queue of the key long (PROTOCOL.md, "Skipped servers").
void skip_server_if_it_is_to_blame(const LockAt& busy, double share) {
  Server& server = busy.server();
  const Clock::duration round_trip = server.round_trips().steady();
  const bool is_slow = round_trip >= share * server.options().operation_timeout;
  if (!busy->is_soft() || !is_slow || !busy.is_slowed_by_server()) return;

  const auto skips = busy->skip_scope();
  server.open_breaker(
      CircuitBreaker::State::slow,
      Unavailable(
          fmt::format("{} answers too slowly for the queue of \"{}\": a round trip takes {} ms",
                      server.name(), busy->key.text(), round_trip / std::chrono::milliseconds(1))));
  LocalQueue::wake(*busy);
}

/// Returns until when the level may wait for its turns, if it begins `now`.
Clock::time_point end_of_patience(const LockLevel& level, PendingCall::Deadline deadline,
                                  Clock::time_point now) {
  // A call that has another key would use up that lease, or wait in a circle.
  if (level.is_nested() || std::ranges::any_of(level.keys, &KeyLevel::is_locked)) return now;
  if (!deadline) return Clock::time_point::max();

  // The function must keep most of its time, and begin before the deadline even if the thread wakes
  // late.
  constexpr std::chrono::milliseconds margin{20};
  return now + (*deadline - now) / 4 - margin;
}

/// Ends with the turn, or without it at `until` or by a cancellation.
class TurnWait final : public Operation {
 public:
  TurnWait(const LockSpec& spec, const PendingCall& call, const Wait& wait, Clock::time_point until)
      : length_(std::min(longest_turn, spec.options.timeout)),
        request_(call, wait.wake),
        wait_(wait),
        until_(until) {}

  std::optional<Pending> step(bool cancelled) override {
    const auto again = request_.try_begin(length_);
    was_delayed_ = !again && has_slept_;
    if (!again || cancelled || Clock::now() >= until_) return std::nullopt;
    has_slept_ = true;
    return Pending{.due = wait_.next_check(std::min(*again, until_)), .server = nullptr};
  }
  void abandon() noexcept override {}
  /// Whether the turn has begun, and only after a wait.
  [[nodiscard]] bool was_delayed() const noexcept { return was_delayed_; }

 private:
  const std::chrono::milliseconds length_;
  PendingCall::TurnRequest request_;
  const Wait& wait_;
  const Clock::time_point until_;
  bool has_slept_ = false;
  bool was_delayed_ = false;
};

}  // namespace

std::optional<LockAt> join_pending_calls(const LockKeys& keys, LockLevel& level, const Wait& wait) {
  if (!level.is_on_loop) level.thread_mark = this_thread_mark();
  for (std::size_t at = 0; at < keys.specs.size(); ++at) {
    const SharedSpec& spec = keys.specs[at];
    level.pending[at] =
        PendingCall::join(spec, level.owner, limit_for(*spec, level.owner), wait.deadline);
    const std::optional<PendingCall>& call = level.pending[at];
    if (!call) {
      level.leave_pending_calls();
      report_refusal(LockAt(spec));
      return LockAt(spec);
    }

    // A server that only just answers in time would cost more calls than a dead one. A faster one
    // is still better than none, because a busy key would drown in conflicts.
    if (call->has_filled_queue()) skip_server_if_it_is_to_blame(LockAt(spec), 2.0 / 3);
  }
  return std::nullopt;
}

/// A set that has to wait keeps its keys for several round trips. So behind a slow server the waits
/// spread from key to key, and occupy all threads before any queue is full.
void note_wait_of_set(const LockAt& busy) {
  if (busy->options.max_pending > 0) skip_server_if_it_is_to_blame(busy, 1.0 / 3);
}

AfterTurns take_turns(const LockKeys& keys, const LockLevel& level, ThreadDriver& driver) try {
  if (std::ranges::all_of(level.keys, &KeyLevel::is_locked)) return AfterTurns::run;

  const auto began = Clock::now();
  const bool may_be_inner = level.is_nested() || keys.first().has_common_owner();
  bool is_back = false;
  for (std::size_t at = 0; at < keys.specs.size(); ++at) {
    // One turn serves all levels of a call, so a slow call delays its key only once.
    const std::optional<PendingCall>& call = level.pending[at];
    if (level.keys[at].is_locked() || !call || (may_be_inner && call->shares_place())) continue;

    const auto until = end_of_patience(level, call->deadline(), began);
    TurnWait turn(*keys.specs[at], *call, driver.wait(), until);
    driver.run(turn);
    const LockAt lock(keys.specs[at]);
    const bool has_answered = lock.server().round_trips().answered_at().load() > began;
    is_back |= turn.was_delayed() && has_answered && !lock.is_skipped();
  }

  // A call with a time limit could fail in a further wait.
  return is_back && !driver.wait().deadline ? AfterTurns::acquire_again : AfterTurns::run;
} catch (const std::bad_alloc&) {  // a turn is only a courtesy
  return AfterTurns::run;
}

}  // namespace memcachedlock::detail
