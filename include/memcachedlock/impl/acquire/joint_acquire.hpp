// Acquires a key at all servers that store it, which are called its home servers. A key normally
// has one. While the server list is being changed, it may have two (one in the old list and one in
// the new), and must then be locked at both, one after the other.
//
// A client that saw the old list in the same metadata item follows a server list change, whereas
// one that starts with the old list after the change is rejected. If a server does not respond, the
// acquire starts over if the lists on the other servers have changed, or show that it is no longer
// a home server of the key.
#pragma once

#include <optional>
#include <variant>

#include "../entry/contender.hpp"
#include "../platform/clock.hpp"
#include "../spec/lock_spec.hpp"
#include "../waiting/handoff_data.hpp"
#include "operation.hpp"

namespace memcachedlock::detail {

/// A lock that another thread of this process has handed off. Unless take() was called, the
/// destructor releases the lock in the background.
class HandedOffLock {
 public:
  HandedOffLock(SharedSpec spec, Handoff handoff)
      : spec_(std::move(spec)), handoff_(std::move(handoff)) {}
  ~HandedOffLock();
  HandedOffLock(const HandedOffLock&) = delete;
  HandedOffLock& operator=(const HandedOffLock&) = delete;
  [[nodiscard]] Server& server() const noexcept { return *handoff_->server; }
  [[nodiscard]] Handoff take() noexcept;

 private:
  const SharedSpec spec_;
  std::optional<Handoff> handoff_;
};

/// Acquires a key at the one or two servers that store it. If the client's server list changes, the
/// acquire switches to the key's new server, unless it is already queued at a server or holds the
/// key at the first of the two.
///
/// Used by one thread at a time. After a fork, the child must call forget().
class JointAcquire {
 public:
  /// Keeps a reference to `wait`.
  JointAcquire(SharedSpec spec, OwnerId owner, const WaitContext& wait);
  ~JointAcquire() { release_at_first_server(); }
  JointAcquire(const JointAcquire&) = delete;
  JointAcquire& operator=(const JointAcquire&) = delete;

  struct Acquired {
    Granted first;
    std::optional<Granted> second;
  };
  /// The caller must retry after `pause`, because another client holds the key at the second of its
  /// two servers, or the server list keeps changing.
  struct Busy {
    Clock::duration pause;
  };
  /// An asynchronous acquire must retry immediately, but in the thread pool of server(), so that an
  /// unresponsive server delays only its own pool.
  struct RetryNow {};
  using Result = std::variant<Acquired, Contended, BlockedByGuard, JoinDelay, Busy, RetryNow>;
  /// Makes one attempt (see Contender::try_acquire()). If another thread of this process has passed
  /// the lock directly to this acquire (`handed_off`), accepts that lock instead (see
  /// Contender::accept_handoff()).
  Result try_acquire(Contender::QueueJoinPolicy join_policy, HandedOffLock* handed_off);

  /// Returns the lock, routed to the server at which the key is acquired first.
  [[nodiscard]] const RoutedLock& lock() const noexcept { return lock_; }
  /// The server to which the next request goes.
  [[nodiscard]] Server& server() const {
    return first_server_grant_ ? *first_server_grant_->other : lock_.server();
  }
  [[nodiscard]] LockRequest lock_request() const;
  /// Returns the Contender, which sends the lock requests to the key's first server. It is created
  /// lazily, because a reentrant acquire sends no such requests.
  Contender& contender();
  [[nodiscard]] bool has_prefetched_response() const {
    return contender_ && contender_->entry().has_prefetched_response();
  }
  /// Whether the key must be locked at two servers and is so far held only at the first.
  [[nodiscard]] bool is_held_at_first_server_only() const noexcept {
    return first_server_grant_.has_value();
  }
  /// Whether the acquire is in the lock's queue of waiters in memcached. Only then can another
  /// client notify it that it got the lock.
  [[nodiscard]] bool is_queued() const {
    return !first_server_grant_ && contender_ && contender_->is_queued();
  }
  [[nodiscard]] bool is_notified() const {
    return !first_server_grant_ && contender_ && contender_->is_notified();
  }
  [[nodiscard]] std::optional<QueueEntry> detach_queue_entry() noexcept;
  void adopt_queue_entry(QueueEntry queue_entry);

  /// Releases the key in the background if it is held at only the first of two servers. A key needs
  /// two servers only during a server list change.
  void release_at_first_server() noexcept;
  void shorten_unconfirmed_grants() noexcept {
    if (contender_) contender_->entry().shorten_unconfirmed_grants();
  }
  void dequeue_async() noexcept;
  void forget() noexcept;

 private:
  Result try_acquire_at_all_servers(Contender::QueueJoinPolicy join_policy,
                                    HandedOffLock* handed_off);
  /// Handles the response from the key's first server. Returns nullopt if another request must
  /// follow immediately.
  std::optional<Result> handle_first_server_result(AttemptResult attempt);
  std::optional<Result> try_acquire_at_second_server();
  std::optional<Result> handle_second_server_result(AttemptResult attempt);
  std::optional<Result> try_acquire_at_first_server(Contender::QueueJoinPolicy join_policy,
                                                    HandedOffLock* handed_off);
  /// Restarts the acquire at `new_server`. If `new_server` is null, uses the server that stores the
  /// key according to the client's current server list.
  void restart_at_server(Server* new_server);

  RoutedLock lock_;
  const OwnerId owner_;
  const WaitContext& wait_;
  std::optional<Contender> contender_;
  std::optional<NeedsSecondServer> first_server_grant_;
};

}  // namespace memcachedlock::detail
