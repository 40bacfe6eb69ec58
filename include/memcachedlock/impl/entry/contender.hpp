// Drives one acquire at one server, from its first request until it holds the lock or gives up.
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

/// Acquires a lock at one server. Invariant: between calls, any entry that the contender has
/// written is either tracked as its queue entry or is being removed.
///
/// Used by one thread at a time. After a fork, the child must call forget().
class Contender {
 public:
  /// Another client holds the lock. `contention` is empty if the lock was granted to us but was
  /// already lost when the response arrived.
  struct Contended {
    Contention contention;
  };
  /// The server was restarted, and the restart guard grants no locks before `until`.
  struct BlockedByGuard {
    Clock::time_point until;
    bool is_restart_pause = false;  ///< see Admission
  };
  /// The record's log is long. The caller must pause, so that other clients can compact it.
  struct CompactionDelay {
    Clock::time_point until;
  };
  /// The lock is held at this server, but must be acquired at `other` too.
  struct HeldAtOneHome {
    Granted first;
    Server* other = nullptr;
    std::uint64_t floor = 0;    ///< the minimum fencing epoch during the server list change
    bool is_left_over = false;  ///< the new list is in effect, so only `other` is needed
  };
  /// The key must be locked at `where` first. If `where` is null, the caller must look up the home
  /// server again in the client's current server list.
  struct OtherHomeFirst {
    Server* where = nullptr;
  };
  /// This server is an alias of the first home server, so the owner already holds the key here.
  struct SameServer {};
  using Attempt = std::variant<Granted, Contended, BlockedByGuard, CompactionDelay, HeldAtOneHome,
                               OtherHomeFirst, SameServer>;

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
  /// Moves the END of each unconfirmed holder in the last read up to the end of the confirmation
  /// grace period. An acquire calls this when it gives up, because a series of short waits would
  /// never watch a dead waiter long enough to remove it.
  void shorten_unconfirmed_grants() noexcept;
  [[nodiscard]] HomeServers& home_servers() noexcept { return home_servers_; }
  void skip_restart_guard() noexcept { guard_ = RestartGuard::off; }

  static constexpr Clock::time_point do_not_queue = Clock::time_point::min();
  /// When an attempt may join the record's queue.
  struct Queueing {
    /// The attempt joins only if the lock may be granted before this time.
    Clock::time_point until = do_not_queue;
    /// If set, the attempt does not join while a thread of this process holds the lock, because
    /// that thread will wake the waiter.
    bool in_local_queue = false;
  };
  /// Makes one attempt to acquire the lock. This usually takes one round trip, and may take none
  /// after a grant notification. Throws Unavailable, ServerError, SlotsDiffer, WouldDeadlock.
  Attempt try_acquire(Queueing queueing);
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
  enum class Confirmation { done, pending };
  struct Prefetched {
    Response response = {};
    std::exception_ptr error = {};
  };

  [[nodiscard]] bool may_queue() const noexcept { return queueing_.until != do_not_queue; }
  /// Sends the request with which an attempt begins.
  Response first_request();
  /// Whether the acquire has no entry yet and no reason to stay out of the queue, such as a full
  /// queue or a holder in this process.
  [[nodiscard]] bool is_about_to_join() const noexcept;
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

  void note_holding(const Record& found);
  /// Sends the next write that is needed before we can rely on our lease, and returns its response.
  /// Returns nothing if the lease is already valid.
  std::optional<Response> secure_lease(const Record& found, const Snapshot& snapshot);
  /// Rewrites the record with our entry confirmed and its lease restarted.
  Response rewrite_with_lease(Record record, const Snapshot& snapshot);
  /// Turns our entry into a Granted, unless the server metadata rules out the grant or the lease
  /// has nearly expired.
  Attempt check_grant(const Snapshot& snapshot, Record found, Clock::time_point started,
                      std::chrono::milliseconds lease, Confirmation confirmation);

  /// Describes a record in which we don't hold the lock, for next_action().
  [[nodiscard]] AcquireState acquire_state(const Record& found, const Response& response);
  void note_waiting(const Record& found, const Response& response, const AcquireState& state);
  /// Leaves the queue and throws SlotsDiffer or WouldDeadlock if the holders' lock mode conflicts
  /// with ours.
  void check_modes(const Record& found);
  [[nodiscard]] bool may_hold_beside_others(const Record& found) const;
  /// Fills in the fields of `state` that say whether the acquire can wait in the queue and whether
  /// it must refresh its entry.
  void evaluate_wait(const Record& found, AcquireState& state);
  Response perform_action(Action action, const Record& found, Cas cas);
  Response leave_queue();
  Contended report_contention(Record found, const AcquireState& state, const Response& response);
  /// Acts on a notification that the lock was granted.
  Attempt accept(const GrantNotice& grant);
  /// Whether a notified waiter must confirm its grant with a request before it may use the lock.
  [[nodiscard]] bool must_confirm_first() const;

  /// Returns BlockedByGuard if `response` shows that the server was restarted or flushed and the
  /// restart guard is still closed. May replace `response` with a newer one.
  std::optional<BlockedByGuard> find_guard(Response& response);
  /// Whether the restart guard must be checked again, because the server metadata in `snapshot`
  /// does not match the cache generation for which the guard was found open.
  [[nodiscard]] bool may_be_guarded(const Snapshot& snapshot) const;
  /// Removes our entry if `response` shows it, and switches to a new acquisition id.
  void withdraw(Response& response);

  /// Removes our entry and returns true if this server is an alias of the first home server. The
  /// holder in the record is then this same acquire, which would otherwise wait for itself.
  bool withdraw_if_same_server(const Record& found, const Snapshot& snapshot);
  Attempt check_other_home(Granted&& granted, const Admission& admission,
                           const Placement& placement);

  /// These two functions send the next extra request that a member of a named owner needs before it
  /// can use the lock. They return nothing if no request is needed.
  std::optional<Response> join_named_owner(const Record& found, const Snapshot& snapshot);
  std::optional<Response> propose_fencing_token(const Snapshot& snapshot);

  static void prefetch_in_one_request(Server& server, std::span<Contender* const> contenders);
  /// Sends `requests[i]` on behalf of `senders[i]`, all in one round trip, and stores each response
  /// as the sender's prefetched response.
  static void send_first_requests(Server& server, std::span<Contender* const> senders,
                                  std::span<const Server::Write> requests);
  /// Takes over each record whose only entry has already been released by this process.
  static void replace_released(Server& server, std::span<Contender* const> contenders);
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
  // A request failed and may still be in flight. Arriving late, it could move the END of our
  // unconfirmed grant backward.
  bool has_unacked_request_ = false;
  // The previous response showed our write, and that write was not bounded (see secure_lease()).
  bool has_shown_unbounded_write_ = false;
  LastRead last_read_ = LastRead::none;
  std::uint64_t enqueued_at_cas_id_ =
      0;  // the CAS id of the record to which we last appended our entry
  Queueing queueing_;
  RestartGuard guard_;
  bool may_pause_;  // the acquire may still pause once to let others compact the log
};

/// Removes a queue entry that no other thread will adopt. If that fails, the entry is removed in
/// the background.
void remove_queue_entry(const QueueEntry& queue_entry) noexcept;
/// Acquires a key that is already held at `first` at its second home server too, without waiting.
/// Returns nothing if the key is not available there. The restart guard is skipped, because the
/// lease at `first` already excludes other holders. Throws Unavailable, ServerError.
std::optional<Granted> acquire_at_second_home(RoutedLock lock, std::string label, HomeServer first,
                                              InheritedToken fence,
                                              std::chrono::milliseconds lease);

}  // namespace memcachedlock::detail
