#include "pending.hpp"

#include <algorithm>
#include <new>
#include <span>
#include <utility>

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

void end_turns(const LockLevel& level, std::size_t from) {
  for (const auto& call : std::span(level.pending).subspan(from)) call->end_turn();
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
    was_cancelled_ = cancelled;
    const auto again = cancelled ? std::nullopt : request_.try_begin(length_);
    if (!again || Clock::now() >= until_) return std::nullopt;
    return Pending{.due = wait_.next_check(std::min(*again, until_)), .server = nullptr};
  }
  void abandon() noexcept override {}
  [[nodiscard]] bool was_cancelled() const noexcept { return was_cancelled_; }

 private:
  const std::chrono::milliseconds length_;
  PendingCall::TurnRequest request_;
  const Wait& wait_;
  const Clock::time_point until_;
  bool was_cancelled_ = false;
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

std::optional<Pending> Turns::step(std::size_t at, KeyAcquire& acquire, bool is_first,
                                   bool cancelled) {
  if (began_ && is_first) {
    const auto is_own = [&](const auto& one) { return one.lock.spec() == keys_.specs[at]; };
    const auto earlier = std::ranges::find_if(deferred_, is_own);
    const bool is_resumed = earlier != deferred_.end();
    acquire.resume(is_resumed ? earlier->started : *began_, is_resumed && earlier->is_contended);
    if (is_resumed) deferred_.erase(earlier);
  }
  const auto pending = acquire.step(cancelled);

  if (acquire.result().kind == KeyLevel::Kind::unprotected) {
    // Take a free turn before leaving the local queue, or the next waiter there could take it.
    if (!began_) began_ = Clock::now();
    if (needs_turn(at)) try {
        (void)TurnWait(*keys_.specs[at], *level_.pending[at], driver_.wait(), *began_).step(false);
      } catch (const std::bad_alloc&) {  // a turn is only a courtesy
      }
  } else if (began_ && !pending) {
    if (needs_turn(at)) level_.pending[at]->end_turn();  // an outer level keeps its turn
  } else if (began_ && (pending->is_in_local_queue || pending->socket != nullptr)) {
    end_turns(level_, 0);  // the queue of the lock keeps the order from here on
  }
  return pending;
}

/// One turn serves all levels of a call, so a slow call delays its key only once.
bool Turns::needs_turn(std::size_t at) const {
  const bool may_be_inner = level_.is_nested() || keys_.first().has_common_owner();
  return !level_.keys[at].is_locked() && !(may_be_inner && level_.pending[at]->shares_place());
}

bool Turns::take_after_outage() {
  if (wait(/*is_before_acquire=*/false)) return false;
  report(EventKind::proceeded_unlocked);
  return true;
}

bool Turns::wait(bool is_before_acquire) try {
  if (!began_) began_ = Clock::now();
  bool may_be_back = false;
  for (std::size_t at = 0; at < keys_.specs.size(); ++at) {
    const PendingCall& call = *level_.pending[at];
    if (!needs_turn(at) || (is_before_acquire && !call.is_behind_turns())) continue;

    TurnWait turn(*keys_.specs[at], call, driver_.wait(),
                  end_of_patience(level_, call.deadline(), *began_));
    if (!turn.step(/*cancelled=*/false)) continue;
    end_turns(level_, at + 1);  // sets wait in key order, so that they cannot deadlock
    driver_.run(turn);
    if (turn.was_cancelled()) return true;  // the acquire reports that, and throws Cancelled
    may_be_back |= !LockAt(keys_.specs[at]).is_skipped();
  }

  // A call with a time limit could fail in a further wait. Others retry only once, because the
  // server may respond and still fail this key.
  if (is_before_acquire || !may_be_back || driver_.wait().deadline) return false;
  return std::exchange(may_retry_, false);
} catch (const std::bad_alloc&) {  // a turn is only a courtesy
  return false;
}

void Turns::report(EventKind kind) noexcept {
  for (const auto& [lock, started, is_contended, error] : std::exchange(deferred_, {})) try {
      std::rethrow_exception(error);
    } catch (const Error& cause) {
      const bool runs = kind == EventKind::proceeded_unlocked;
      if (runs) warn_of_unlocked_run(lock, cause);
      const auto number = static_cast<std::uint64_t>(started.time_since_epoch().count());
      lock.notify({.kind = kind,
                   .duration = Clock::now() - started,
                   .detail = cause.what(),
                   .ends_contention = is_contended,
                   .give_up = runs ? GiveUp::none : GiveUp::unavailable,
                   .wait = is_contended ? number : 0});
    }
}

}  // namespace memcachedlock::detail
