// The calls of this process that wait for a key or work under it (PROTOCOL.md, "Pending calls").
//
// A LocalQueue has only the calls that wait for memcached. This queue has each call from its
// acquire to its release, and needs no server. It limits their number, so that one busy key can't
// occupy all threads. It also lets them take turns while they run unlocked. No mutual exclusion
// depends on it.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>

#include "../platform/clock.hpp"
#include "../spec/lock_spec.hpp"

namespace memcachedlock::detail {

/// One call's place among the pending calls of one key. Used by one thread at a time. In a forked
/// child it does nothing.
class PendingCall {
 public:
  class TurnRequest;
  enum class Limit { applies, waived };
  using Deadline = std::optional<Clock::time_point>;

  /// Returns nothing if the key has LockOptions::max_pending calls already. An owner that enters
  /// its key again shares the place that it has. May warn of a long queue.
  [[nodiscard]] static std::optional<PendingCall> join(const SharedSpec& spec, const OwnerId& owner,
                                                       Limit limit, Deadline deadline);
  PendingCall(PendingCall&& other) noexcept;
  PendingCall& operator=(PendingCall&& other) noexcept;
  ~PendingCall();

  /// Whether the call shares the place of an outer level, or of an earlier attempt.
  [[nodiscard]] bool shares_place() const noexcept { return at_.shares_place; }
  /// Returns the deadline of the call's first acquire, which its later attempts lack.
  [[nodiscard]] Deadline deadline() const noexcept { return at_.place->second.deadline; }
  /// Whether the call has queued behind others, in the last place that `max_pending` allows.
  [[nodiscard]] bool has_filled_queue() const noexcept { return at_.has_filled_queue; }
  /// Lets the owner's further acquires share this place. Call it when the wait has ended.
  void allow_reentry() const noexcept { at_.place->second.allows_reentry.store(true); }
  /// Whether another call had the turn or was waiting for it when this call arrived.
  [[nodiscard]] bool is_behind_turns() const noexcept { return at_.is_behind_turns; }
  /// Passes the turn to the next call, if this call has it.
  void end_turn() const noexcept;

 private:
  struct Place {
    OwnerId owner;
    Deadline deadline;         // does not change while the place has users
    std::uint64_t ticket = 0;  // the order of arrival
    unsigned users = 0;
    std::atomic<bool> allows_reentry{false};
  };
  using Places = std::multimap<std::uint64_t, Place>;                        // by OwnerId::number()
  using TurnRequests = std::multimap<std::uint64_t, std::function<void()>>;  // by ticket

  /// The calls of one key. The mutex of its shard guards it.
  struct Queue {
    /// Returns true every few seconds while the queue stays long.
    [[nodiscard]] bool has_stayed_long(bool has_waiters);
    void wake_next() const;
    void end_turn_of(const Place& place);

    Places places;
    std::uint64_t last_ticket = 0;
    std::optional<Clock::time_point> warn_at;  // set while the queue is long
    const Place* turn = nullptr;               // the call that has begun the latest turn
    Clock::time_point turn_ends;
    TurnRequests turn_requests;  // each wakes its thread
  };
  using Queues = std::map<std::size_t, Queue>;  // by LockSpec::lock_hash()
  struct Shard;

  struct Position {
    Shard* shard = nullptr;  // null after a move
    Queues::iterator queue = {};
    Places::iterator place = {};
    unsigned generation = 0;
    bool shares_place = false;
    bool has_filled_queue = false;
    bool is_behind_turns = false;
  };
  explicit PendingCall(const Position& at) noexcept : at_(at) {}
  [[nodiscard]] bool is_counted() const noexcept;

  Position at_;
};

/// A call's request for the turn at its key. Requests are served in the order in which their
/// calls arrived. A turn lasts until end_turn() or the end of the call, and at most for its length.
class PendingCall::TurnRequest {
 public:
  /// `wake` is called in any thread when the turn may be free, and must not block.
  TurnRequest(const PendingCall& call, std::function<void()> wake);
  ~TurnRequest();
  TurnRequest(const TurnRequest&) = delete;
  TurnRequest& operator=(const TurnRequest&) = delete;

  /// Begins the turn and returns nothing, or returns when to try again unless `wake` is called.
  [[nodiscard]] std::optional<Clock::time_point> try_begin(Clock::duration length);

 private:
  const PendingCall& call_;
  TurnRequests::iterator position_;
};

}  // namespace memcachedlock::detail
