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

/// Acquires a lock at one server. It never leaves a stale holder or waiter behind in memcached:
/// between calls, each entry that it has written is either its current place in the queue or is
/// being removed.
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
  /// The server list is changing. The lock is now held at this server, but the old and the new list
  /// assign the key to different servers, so it must be acquired at `other` too.
  struct NeedsSecondServer {
    Granted first;
    Server* other = nullptr;
    /// The minimum fencing epoch at `other`, which keeps the key's fencing tokens increasing.
    std::uint64_t floor = 0;
    /// Whether the new list is already in effect, so that only the lock at `other` is needed.
    bool is_first_server_obsolete = false;
  };
  /// The key must be locked at the server `where` first. If `where` is null, the caller must look
  /// up the key's server again in the client's current server list.
  struct NeedsOtherServerFirst {
    Server* where = nullptr;
  };
  /// During a server list change, the key's old and new server turned out to be two names for the
  /// same memcached instance. The lock is already held there, so there is nothing more to acquire.
  struct SameServer {};
  using Attempt = std::variant<Granted, Contended, BlockedByGuard, CompactionDelay,
                               NeedsSecondServer, NeedsOtherServerFirst, SameServer>;

  /// `wake` is called when this waiter is notified that it has got the lock. The callback may run
  /// on any thread and must not block.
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
  /// Called when the acquire gives up, so that a crashed client does not block the key for long. If
  /// our last read showed a client that has not confirmed its grant, moves that client's END to at
  /// most 2 s from now. A waiter may remove such an entry only after watching it for the
  /// confirmation grace, so callers with shorter wait timeouts would otherwise be blocked until its
  /// original END.
  void shorten_unconfirmed_grants() noexcept;
  [[nodiscard]] HomeServers& home_servers() noexcept { return home_servers_; }
  void skip_restart_guard() noexcept { restart_guard_ = RestartGuard::off; }

  static constexpr Clock::time_point do_not_queue = Clock::time_point::min();
  /// The conditions under which an attempt may join the lock's queue in memcached.
  struct QueueJoinPolicy {
    /// The attempt joins only if the lock may be granted before this time.
    Clock::time_point until = do_not_queue;
    /// Whether the caller waits in this process's local queue. If so, it does not join the queue in
    /// memcached while another thread of this process holds the lock, because that thread wakes the
    /// caller when it unlocks.
    bool is_in_local_queue = false;
  };
  /// Makes one attempt to acquire the lock. This usually takes one round trip, and may take none if
  /// a notification has told us that we got the lock. Throws Unavailable, ServerError, SlotsDiffer,
  /// WouldDeadlock.
  Attempt try_acquire(QueueJoinPolicy queue_join_policy);
  /// Takes over the lock that a holder in this process has handed over.
  Attempt accept_hand_over(Handoff handoff);
  /// Starts to acquire several locks at one server, in as few round trips as possible. Each
  /// contender stores the response to its own request, which its next try_acquire() processes. If
  /// the request failed, that call throws the error. Returns false if any request failed.
  static bool prefetch(Server& server, std::span<Contender* const> contenders) noexcept;
  [[nodiscard]] bool has_prefetched_response() const noexcept {
    return prefetch_result_.has_value();
  }
  /// Whether the request that prefetch() sent for this contender failed. If so, the caller should
  /// go straight to try_acquire(), which throws the error, instead of sending more requests to the
  /// failing server.
  [[nodiscard]] bool has_prefetch_failed() const noexcept {
    return prefetch_result_ && prefetch_result_->error;
  }
  /// Releases the locks that prefetch() has acquired for these contenders.
  static void release_prefetched(Server& server, std::span<Contender* const> contenders) noexcept;

  [[nodiscard]] const LockRequest& lock_request() const noexcept { return writer_.lock_request(); }
  /// Whether the acquire has an entry in the queue.
  [[nodiscard]] bool is_queued() const noexcept { return is_in_record_; }
  /// Whether we have been notified that we got the lock. The next try_acquire() processes the
  /// notification.
  [[nodiscard]] bool is_notified() const { return queue_wait_.has_grant(); }
  /// Gives up ownership of our queue entry without removing it from memcached, so that another
  /// thread of this process can take over our position in the queue with adopt_queue_entry().
  [[nodiscard]] std::optional<QueueEntry> detach_queue_entry() noexcept;
  void adopt_queue_entry(std::string acquisition_id);

 private:
  /// What the last read of the record showed about the holders and the queue.
  enum class LastReadResult {
    none,                  ///< there was no read yet
    contended,             ///< another client holds the lock
    held_by_local_thread,  ///< a thread of this process holds it
    full                   ///< the queue accepts no more waiters
  };
  enum class GrantConfirmation { done, pending };
  struct PrefetchResult {
    Response response = {};
    std::exception_ptr error = {};
  };

  [[nodiscard]] bool may_queue() const noexcept { return queue_join_policy_.until != do_not_queue; }
  /// Sends the first request of a try_acquire() call, which adds our entry or only reads the
  /// record.
  Response send_first_request();
  /// Whether the first request of try_acquire() may add an entry for us. It must only read the
  /// record if we already have an entry, if the queue was full at the last read, or if a thread of
  /// this process held the lock then.
  [[nodiscard]] bool may_write_new_entry() const noexcept;
  std::optional<CompactionDelay> take_compaction_delay();
  /// Processes a response, and sends further requests until the result of try_acquire() is known.
  Attempt process_response(Response response);
  /// Parses the record in `response` and updates the key's statistics. Throws ServerError if the
  /// item is not a lock record.
  [[nodiscard]] Record parse_response(Response& response);
  void clean_up_after_error(const std::exception& error);
  /// Switches to a new acquisition id, which is required whenever a read does not show our entry.
  /// The entry may have been granted the lock and then removed between two of our reads. If our
  /// next entry had the same id, a delayed notification of the old grant would make us believe that
  /// we hold the lock.
  void new_acquisition_id();

  void note_entry_is_holder(const Record& record);
  /// Sends the next write that is needed before we can rely on our lease, and returns its response.
  /// Returns nothing if the lease is already valid.
  std::optional<Response> write_if_lease_not_valid(const Record& record, const Snapshot& snapshot);
  /// Rewrites the record with a `cas` that confirms our grant and restarts our lease.
  Response rewrite_with_lease(Record record, const Snapshot& snapshot);
  /// Completes an acquire whose entry holds the lock, and returns Granted. Releases the lock again
  /// if the server was restarted or flushed, or if the lease has nearly expired. During a server
  /// list change, the result may name another server at which to lock the key.
  Attempt validate_and_complete_grant(const Snapshot& snapshot, Record record,
                                      Clock::time_point lease_start,
                                      std::chrono::milliseconds lease,
                                      GrantConfirmation confirmation);

  /// Summarizes a record in which we do not hold the lock, so that next_action() can choose our
  /// next write.
  [[nodiscard]] AcquireState summarize_record(const Record& record, const Response& response);
  void note_entry_is_queued(const Record& record, const Response& response,
                            const AcquireState& state);
  /// Leaves the queue and throws SlotsDiffer or WouldDeadlock if the holders' lock mode conflicts
  /// with ours.
  void throw_if_modes_conflict(const Record& record);
  [[nodiscard]] bool can_join_current_holders(const Record& record) const;
  /// Fills in the fields of `state` that say whether the acquire can wait in the queue and whether
  /// it must refresh its entry.
  void fill_in_queue_state(const Record& record, AcquireState& state);
  Response perform_action(Action action, const Record& record, Cas cas);
  Response leave_queue();
  Contended report_contention(Record record, const AcquireState& state, const Response& response);
  /// Completes the acquire after a notification that we were granted the lock.
  Attempt accept_grant_notice(const GrantNotice& grant);
  /// Whether a waiter that was notified of its grant must confirm the grant in memcached before
  /// it may use the lock.
  [[nodiscard]] bool must_confirm_before_use() const;

  /// Returns BlockedByGuard if `response` shows that the server was restarted or flushed so
  /// recently that no lock may be granted yet. May replace `response` with a newer one.
  std::optional<BlockedByGuard> enforce_restart_guard(Response& response);
  /// Whether the server may have been restarted or flushed since this acquire last checked that
  /// locks may be granted, judging by the server metadata in `snapshot`.
  [[nodiscard]] bool needs_restart_guard_check(const Snapshot& snapshot) const;
  /// Removes our entry if `response` shows it, and switches to a new acquisition id.
  void withdraw_entry(Response& response);

  /// While the server list changes, a key is locked at two servers. If both turn out to be the same
  /// memcached instance, removes our second entry and returns true, because the acquire would
  /// otherwise wait for its own first entry.
  bool withdraw_if_same_server(const Record& record, const Snapshot& snapshot);
  Attempt check_if_other_server_needed(Granted&& granted, const Admission& admission,
                                       const Placement& placement);

  /// These two functions complete an acquire when several processes share one owner name. They
  /// store a fencing token that all these processes use, and remove any entries that only reserved
  /// the lock for this owner. Each call returns the response to the one request that it sent, or
  /// nothing if no request was needed.
  std::optional<Response> finish_named_owner_acquire(const Record& record,
                                                     const Snapshot& snapshot);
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
  HomeServers home_servers_;        // matters only during a server list change
  QueueWait queue_wait_;            // receives the grant notification
  ExpiredEntries expired_entries_;  // the expired entries ahead of ours
  Cohort cohort_;                   // counts hand-overs between threads of this process

  // State of the current entry, which forget() resets.
  std::optional<PrefetchResult> prefetch_result_;  // the unprocessed result of prefetch()
  // The record as last read, if other clients held the lock.
  std::optional<std::pair<Record, Cas>> last_contended_record_;
  bool is_in_record_ = false;  // our entry was in the record when it was last read

  // State of the whole acquire, which persists when the entry is replaced.

  // Whether a request failed while we were queued, and so may still reach the server. If so, we
  // confirm a grant before relying on it, because a delayed refresh of our queue entry could
  // shorten a lease that is not yet confirmed.
  bool has_unanswered_request_ = false;
  // Whether the previous response showed that our entry is no longer bounded (Entry::is_bounded()),
  // so that waiters wait for its END instead of timing our lease themselves. After an
  // unacknowledged write, write_if_lease_not_valid() requires two consecutive responses that show
  // this.
  bool was_unbounded_in_last_read_ = false;
  LastReadResult last_read_result_ = LastReadResult::none;
  // The record's CAS id just before we last appended our entry. If it is unchanged afterward, the
  // append failed because the item is full.
  std::uint64_t cas_id_before_enqueue_ = 0;
  QueueJoinPolicy queue_join_policy_;
  RestartGuard restart_guard_;
  bool may_delay_for_compaction_;  // the acquire may still pause once to let others compact the log
};

/// Removes a waiter's entry from the lock's queue in memcached, when the waiter has given up and no
/// other thread takes over its position. If the request fails, a background thread retries it.
void remove_queue_entry(const QueueEntry& queue_entry) noexcept;
/// While the server list changes, a key must be locked at both its old and its new server. Given a
/// key that is held at `first`, tries to lock it at the other server without waiting, and returns
/// nothing if it is not available there. The restart guard of the other server is skipped, because
/// the lease at `first` already excludes other holders. Throws Unavailable, ServerError.
std::optional<Granted> try_lock_at_other_home_server(RoutedLock lock, std::string label,
                                                     HomeServer first, InheritedToken fence,
                                                     std::chrono::milliseconds lease);

}  // namespace memcachedlock::detail
