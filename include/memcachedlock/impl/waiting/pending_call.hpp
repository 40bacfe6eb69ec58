// Tracks the pending calls of this process, which are those that are waiting for a key or running
// under it.
//
// A LocalQueue contains only the calls that are waiting for memcached, whereas this queue contains
// every call from acquire to release and works without a server. It limits the number of calls per
// key, so that one hot key cannot occupy all threads. It also lets calls that run without the lock
// during an outage go one at a time. The call that may run is said to have the turn. Mutual
// exclusion does not depend on this queue.
//
// Keys are identified by a hash, so in very rare cases two keys share a count. If several threads
// of one owner have waited for a key, an inner hold of one may keep another counted until it ends.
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

  /// Adds a call to the key's queue. Returns nullopt if the limit applies and the key already has
  /// LockOptions::max_pending calls. A reentrant acquire shares its owner's existing place. May
  /// warn of a long queue.
  [[nodiscard]] static std::optional<PendingCall> join(const SharedSpec& spec, const OwnerId& owner,
                                                       Limit limit, Deadline deadline);
  PendingCall(PendingCall&& other) noexcept;
  PendingCall& operator=(PendingCall&& other) noexcept;
  ~PendingCall();

  /// Whether the call shares a queue position that its owner already has, because the call is
  /// nested in a lock on the same key or retries an earlier attempt.
  [[nodiscard]] bool reuses_owner_queue_place() const noexcept {
    return registration_.reuses_owner_queue_place;
  }
  /// Returns the wait deadline of the call's first acquire. Retries of the call use it if they have
  /// no deadline of their own.
  [[nodiscard]] Deadline deadline() const noexcept { return registration_.place->second.deadline; }
  /// Lets nested acquires by the same owner reuse this place in the queue, so that they do not
  /// count against `max_pending`. Must be called when this call has finished waiting.
  void allow_reentry() const noexcept { registration_.place->second.allows_reentry.store(true); }
  /// Whether calls were running one at a time because of an outage when this call arrived, which
  /// means that another call had the turn or was waiting for it.
  [[nodiscard]] bool arrived_while_others_took_turns() const noexcept {
    return registration_.arrived_while_others_took_turns;
  }
  /// Whether a call that arrived before this one has the turn or is waiting for it.
  [[nodiscard]] bool does_earlier_call_need_turn() const;
  /// If it is this call's turn to run during an outage, lets the next call run.
  void end_turn() const noexcept;

 private:
  struct Place {
    OwnerId owner;
    Deadline deadline;                 // Constant while any call uses this place.
    std::uint64_t arrival_number = 0;  // A sequence number that gives the order of arrival.
    unsigned call_count = 0;
    std::atomic<bool> allows_reentry{false};
  };
  // The pending calls of one key, indexed by their owner's owner_number().
  using Places = std::multimap<std::uint64_t, Place>;
  // The wake callbacks of the calls that are waiting for their turn to run, indexed by order of
  // arrival.
  using TurnRequests = std::multimap<std::uint64_t, std::function<void()>>;

  /// The pending calls of one key. Guarded by the mutex of its shard.
  struct Queue {
    /// Returns true if a long-queue warning is due, which happens every few seconds while the queue
    /// stays long.
    [[nodiscard]] bool is_long_queue_warning_due(bool has_waiters);
    void wake_first_turn_waiter() const;
    void end_turn_of(const Place& place);

    Places places;
    std::uint64_t last_arrival_number = 0;
    // When the next warning is due. Set only while the queue is long.
    std::optional<Clock::time_point> next_warning_at;
    // During an outage, the calls for a key run one at a time. This is the call that was most
    // recently allowed to run, or null if it has finished its turn.
    const Place* turn_holder = nullptr;
    Clock::time_point turn_ends_at;
    TurnRequests turn_requests;
  };
  using Queues = std::map<std::size_t, Queue>;  // Keyed by LockSpec::lock_hash().
  struct Shard;

  struct Registration {
    Shard* shard = nullptr;  // Null in a moved-from PendingCall.
    Queues::iterator queue = {};
    Places::iterator place = {};
    unsigned generation = 0;
    bool reuses_owner_queue_place = false;
    bool arrived_while_others_took_turns = false;
  };
  explicit PendingCall(const Registration& registration) noexcept : registration_(registration) {}
  [[nodiscard]] bool is_registered() const noexcept;

  Registration registration_;
};

/// A call's request for its turn to run. During an outage, the calls for a key run one at a time,
/// in the order in which they arrived. A turn ends when end_turn() is called, the call finishes, or
/// the length given to try_begin() has elapsed.
class PendingCall::TurnRequest {
 public:
  /// `wake` is called in any thread when the turn may be free, and must not block.
  TurnRequest(const PendingCall& call, std::function<void()> wake);
  ~TurnRequest();
  TurnRequest(const TurnRequest&) = delete;
  TurnRequest& operator=(const TurnRequest&) = delete;

  /// Returns nullopt if the call now has the turn. Otherwise returns when to try again, unless
  /// `wake` is called earlier.
  [[nodiscard]] std::optional<Clock::time_point> try_begin(Clock::duration length);

 private:
  const PendingCall& call_;
  TurnRequests::iterator position_;
};

}  // namespace memcachedlock::detail
