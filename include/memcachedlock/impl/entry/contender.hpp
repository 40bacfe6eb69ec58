// Drives one acquire at one server, from its first request until it holds the lock or gives up.
//
// The record is the memcached item that lists a lock's holders and waiters, with one entry for
// each. A key's home server is the server that stores its record, and a key has two of them while
// the server list changes. The restart guard blocks acquires after a restart or flush of memcached,
// until earlier leases have expired.
#pragma once

#include <chrono>
#include <exception>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <utility>
#include <variant>

#include "../spec/lock_spec.hpp"
#include "../waiting/backoff.hpp"
#include "../waiting/handoff.hpp"
#include "action.hpp"
#include "entry_writer.hpp"
#include "expired_entries.hpp"
#include "held_entry.hpp"
#include "home_servers.hpp"
#include "queue_wait.hpp"

namespace memcachedlock::detail {

/// Acquires a lock at one server. It never leaks an entry: between calls, each entry that it has
/// written to memcached is either its current place in the queue or is being removed.
///
/// Used by one thread at a time. After a fork, the child must call forget().
class Contender {
 public:
  /// Another client holds the lock. `contention` is empty if the lock was granted to us but was
  /// already lost when the response arrived.
  struct Contended {
    Contention contention;
  };
  /// The server was restarted or flushed, so no lock is granted before `until`. The delay protects
  /// clients that held a lock before the restart.
  struct BlockedByGuard {
    Clock::time_point until;
    /// Whether this is the restart pause, the short period in which only earlier holders may lock.
    bool is_restart_pause = false;
  };
  /// The lock's item has accumulated many log operations. The caller must pause until `until`, so
  /// that another client can compact the item without a conflicting write.
  struct CompactionDelay {
    Clock::time_point until;
  };
  /// The server list is changing. The lock is now held at this server, but must be acquired at
  /// `other` too.
  struct NeedsSecondServer {
    Granted first;
    Server* other = nullptr;
    std::uint64_t floor = 0;  ///< the minimum fencing epoch during the server list change
    bool is_first_server_obsolete =
        false;  ///< the new list is in effect, so only `other` is needed
  };
  /// The key must be locked at the server `where` first. If `where` is null, the caller must look
  /// up the key's server again in the client's current server list.
  struct NeedsOtherServerFirst {
    Server* where = nullptr;
  };
  /// The key had to be locked at two servers, but both names refer to the same memcached instance,
  /// so the owner already holds the key here.
  struct SameServer {};
  using Attempt = std::variant<Granted, Contended, BlockedByGuard, CompactionDelay,
                               NeedsSecondServer, NeedsOtherServerFirst, SameServer>;

  /// `wake` is called when a grant notification arrives. It may run on any thread and must not
  /// block.
  Contender(LockRequest&& lock_request, std::function<void()> wake, WaitMode wait_mode);
  /// Leaves the queue.
  ~Contender();
  Contender(const Contender&) = delete;
  Contender& operator=(const Contender&) = delete;
  /// Leaves the queue in the background.
  void dequeue_async() noexcept;
  /// Forgets the entry without removing it. Use it if the entry is gone, or belongs to another
  /// thread or the parent process.
  void forget() noexcept;
  /// Shortens the expiry time of each waiter that was granted the lock but has not acknowledged it,
  /// as of our last read. An acquire calls this when it gives up. Such a waiter may have crashed,
  /// and clients with short wait timeouts would never observe it long enough to remove it.
  void shorten_unconfirmed_grants() noexcept;
  [[nodiscard]] HomeServers& home_servers() noexcept { return home_servers_; }
  void skip_restart_guard() noexcept { guard_ = RestartGuard::off; }

  static constexpr Clock::time_point do_not_queue = Clock::time_point::min();
  /// The conditions under which an attempt may join the lock's queue in memcached.
  struct QueueJoinPolicy {
    /// The attempt joins only if the lock may be granted before this time.
    Clock::time_point until = do_not_queue;
    /// If set, the attempt does not join while a thread of this process holds the lock, because
    /// that thread will wake the waiter.
    bool in_local_queue = false;
  };
  /// Makes one attempt to acquire the lock. This usually takes one round trip, and may take none
  /// after a grant notification. Throws Unavailable, ServerError, SlotsDiffer, WouldDeadlock.
  Attempt try_acquire(QueueJoinPolicy queueing);
  /// Takes over the lock that a holder in this process has handed over.
  Attempt receive(Handoff handoff);
  /// Sends the first requests for several locks at one server, in as few round trips as possible.
  /// Each contender's next try_acquire() processes its response or throws its error. Returns false
  /// if any request failed.
  static bool prefetch(Server& server, std::span<Contender* const> contenders) noexcept;
  [[nodiscard]] bool has_prefetched_response() const noexcept { return prefetched_.has_value(); }
  /// Whether prefetch() failed for this contender. If so, the caller should send the server no
  /// other request before try_acquire() has thrown the error.
  [[nodiscard]] bool has_failed() const noexcept { return prefetched_ && prefetched_->error; }
  /// Releases the locks that prefetch() has acquired for these contenders.
  static void release_prefetched(Server& server, std::span<Contender* const> contenders) noexcept;

  [[nodiscard]] const LockRequest& lock_request() const noexcept { return writer_.lock_request(); }
  /// Whether the acquire has an entry in the queue.
  [[nodiscard]] bool is_queued() const noexcept { return is_in_record_; }
  /// Whether a grant notification has arrived. The next try_acquire() processes it.
  [[nodiscard]] bool is_notified() const { return wait_.has_grant(); }
  /// Detaches the entry in the queue, so that another thread can adopt it.
  [[nodiscard]] std::optional<QueueEntry> detach_queue_entry() noexcept;
  void adopt_queue_entry(std::string acquisition_id);

 private:
  /// What the last read of the record showed about the holders and the queue.
  enum class LastRead {
    none,       ///< there was no read yet
    contended,  ///< another client holds the lock
    held_here,  ///< a thread of this process holds it
    full        ///< the queue accepts no more waiters
  };
  enum class GrantConfirmation { done, pending };
  struct Prefetched {
    Response response = {};
    std::exception_ptr error = {};
  };

  [[nodiscard]] bool may_queue() const noexcept { return queueing_.until != do_not_queue; }
  /// Sends the request with which an attempt begins.
  Response first_request();
  /// Whether an attempt may begin by writing an entry. It may not if we already have an entry, or
  /// if the last read showed a full queue or a holder in this process.
  [[nodiscard]] bool may_write_new_entry() const noexcept;
  std::optional<CompactionDelay> pause_before_first_request();
  /// Processes a response, and sends further requests until the attempt has a result.
  Attempt handle_result(Response response);
  /// Parses the record in `response` and updates the key's statistics. Throws ServerError if the
  /// item is not a lock record.
  [[nodiscard]] Record read(Response& response);
  void recover_from(const std::exception& error);
  /// Switches to a new acquisition id. This is required whenever a read does not show our entry,
  /// because the entry may have been added and removed unnoticed, and a late grant notification for
  /// it must not apply to the next entry.
  void new_acquisition_id();

  void record_held_state(const Record& found);
  /// Sends the next write that is needed before we can rely on our lease, and returns its response.
  /// Returns nothing if the lease is already valid.
  std::optional<Response> write_if_lease_not_valid(const Record& found, const Snapshot& snapshot);
  /// Rewrites the record with our entry confirmed and its lease restarted.
  Response rewrite_with_lease(Record record, const Snapshot& snapshot);
  /// Completes an acquire whose entry holds the lock, and returns Granted. Releases the lock again
  /// if the server was restarted or flushed, or if the lease has nearly expired. During a server
  /// list change, the result may name another server at which to lock the key.
  Attempt check_grant(const Snapshot& snapshot, Record found, Clock::time_point started,
                      std::chrono::milliseconds lease, GrantConfirmation confirmation);

  /// Describes a record in which we don't hold the lock, for next_action().
  [[nodiscard]] AcquireState acquire_state(const Record& found, const Response& response);
  void record_queued_state(const Record& found, const Response& response,
                           const AcquireState& state);
  /// Leaves the queue and throws SlotsDiffer or WouldDeadlock if the holders' lock mode conflicts
  /// with ours.
  void check_modes(const Record& found);
  [[nodiscard]] bool may_hold_beside_others(const Record& found) const;
  /// Fills in the fields of `state` that say whether the acquire can wait in the queue and whether
  /// it must refresh its entry.
  void fill_in_queue_state(const Record& found, AcquireState& state);
  Response perform_action(Action action, const Record& found, Cas cas);
  Response leave_queue();
  Contended report_contention(Record found, const AcquireState& state, const Response& response);
  /// Acts on a notification that the lock was granted.
  Attempt accept(const GrantNotice& grant);
  /// Whether a waiter that was notified of its grant must acknowledge the grant in memcached before
  /// it may use the lock.
  [[nodiscard]] bool must_confirm_first() const;

  /// Returns BlockedByGuard if `response` shows that the server was restarted or flushed so
  /// recently that no lock may be granted yet. May replace `response` with a newer one.
  std::optional<BlockedByGuard> detect_restart_block(Response& response);
  /// Whether the server may have been restarted or flushed since this acquire last checked that
  /// locks may be granted, judging by the server metadata in `snapshot`.
  [[nodiscard]] bool needs_restart_guard_check(const Snapshot& snapshot) const;
  /// Removes our entry if `response` shows it, and switches to a new acquisition id.
  void withdraw_entry(Response& response);

  /// While the server list changes, a key is locked at two servers. If both turn out to be the same
  /// memcached instance, removes our second entry and returns true, because the acquire would
  /// otherwise wait for its own first entry.
  bool withdraw_if_same_server(const Record& found, const Snapshot& snapshot);
  Attempt check_if_other_server_needed(Granted&& granted, const Admission& admission,
                                       const Placement& placement);

  /// These two functions complete an acquire by a named owner (an owner that several processes
  /// share). They agree on the owner's fencing token and remove its reservations. Each call sends
  /// at most one request, and returns its response, or nothing if no request is needed.
  std::optional<Response> join_named_owner(const Record& found, const Snapshot& snapshot);
  std::optional<Response> propose_fencing_token(const Snapshot& snapshot);

  static void prefetch_in_one_request(Server& server, std::span<Contender* const> contenders);
  /// Sends `requests[i]` on behalf of `senders[i]`, all in one round trip, and stores each response
  /// as the sender's prefetched response.
  static void send_first_requests(Server& server, std::span<Contender* const> senders,
                                  std::span<const Server::Write> requests);
  /// For each contender whose record contains only an entry that this process has already released,
  /// replaces that entry with the contender's own.
  static void replace_released_entries(Server& server, std::span<Contender* const> contenders);
  /// Returns and clears the response that prefetch() stored, or throws the error that it stored.
  Response take_prefetched_response();

  [[nodiscard]] const RoutedLock& routed_lock() const noexcept { return lock_request().lock; }
  [[nodiscard]] const LockSpec& spec() const noexcept { return *routed_lock(); }

  EntryWriter writer_;
  HomeServers home_servers_;  // matters only during a server list change
  QueueWait wait_;            // receives the grant notification
  ExpiredEntries expired_;    // the expired entries ahead of ours
  Cohort cohort_;             // counts hand-overs between threads of this process

  // State of the current entry, which forget() resets.
  std::optional<Prefetched> prefetched_;  // the unprocessed result of prefetch()
  // The record as last read, if other clients held the lock.
  std::optional<std::pair<Record, Cas>> contended_record_;
  bool is_in_record_ = false;  // our entry was in the record when it was last read

  // State of the whole acquire, which persists when the entry is replaced.
  // Whether a request failed and may still be in flight. If it arrived after we were granted the
  // lock, it could shorten our entry's expiry time.
  bool has_unacked_request_ = false;
  // Whether the previous response showed a write of ours that makes waiters go by the stored expiry
  // time instead of their own clocks. After a write without a response, write_if_lease_not_valid()
  // needs two consecutive responses that show this.
  bool has_shown_unbounded_write_ = false;
  LastRead last_read_ = LastRead::none;
  std::uint64_t enqueued_at_cas_id_ =
      0;  // the CAS id of the record to which we last appended our entry
  QueueJoinPolicy queueing_;
  RestartGuard guard_;
  bool may_pause_for_compaction_;  // the acquire may still pause once to let others compact the log
};

/// Removes a queue entry that no other thread will adopt. If that fails, the entry is removed in
/// the background.
void remove_queue_entry(const QueueEntry& queue_entry) noexcept;
/// During a server list change, acquires a key that is already held at the server `first` at its
/// other server too, without waiting. Returns nothing if the key is not available there. The usual
/// delay after a restart is skipped, because the lease at `first` already excludes other holders.
/// Throws Unavailable, ServerError.
std::optional<Granted> acquire_at_second_server(RoutedLock lock, std::string label,
                                                HomeServer first, InheritedToken fence,
                                                std::chrono::milliseconds lease);

}  // namespace memcachedlock::detail
