// One acquire at one server: the requests until it holds the lock or gives up.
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

/// Acquires a lock at one server. Between two calls, whatever it has written is its entry in the
/// queue, or is being removed.
///
/// Used by one thread at a time. After a fork, the child must call forget().
class Contender {
 public:
  /// Another client holds the lock. The contention is empty if the lock was granted, but was lost
  /// by the time of the answer.
  struct Contended {
    Contention contention;
  };
  /// The server was restarted, and the restart guard grants no locks before `until`.
  struct BlockedByGuard {
    Clock::time_point until;
    bool is_restart_pause = false;  ///< see Admission
  };
  /// The record has become long. The caller must pause, so that other clients can rewrite it.
  struct CompactionDelay {
    Clock::time_point until;
  };
  /// The lock is held at this server, but must be acquired at `other` too.
  struct HeldAtOneHome {
    Granted first;
    Server* other = nullptr;
    std::uint64_t floor = 0;    ///< of fencing tokens, while the server list changes
    bool is_left_over = false;  ///< the new list is in force, so only `other` is needed
  };
  /// The key must be locked at `where` first; null: at the server that the client's server list
  /// names now.
  struct OtherHomeFirst {
    Server* where = nullptr;
  };
  /// This server is the first home server by another name, so the owner already holds the key.
  struct SameServer {};
  using Attempt = std::variant<Granted, Contended, BlockedByGuard, CompactionDelay, HeldAtOneHome,
                               OtherHomeFirst, SameServer>;

  /// `wake` is called in any thread when the lock was granted, and must not block.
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
  /// Makes the unconfirmed grants of the last read expire after their grace. An acquire that gives
  /// up calls this, because later acquires may not watch them for that long either.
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
  /// Tries to acquire the lock: usually by one request, and by none after a notification. Throws
  /// Unavailable, ServerError, SlotsDiffer, WouldDeadlock.
  Attempt try_acquire(Queueing queueing);
  /// Takes over the lock that a holder in this process has handed over.
  Attempt receive(Handoff handoff);
  /// Requests several locks of one server, in as few round trips as possible. The next
  /// try_acquire() of each contender acts on the answer, or throws the error. Returns false if
  /// there was an error.
  static bool prefetch(Server& server, std::span<Contender* const> all) noexcept;
  [[nodiscard]] bool has_prefetched_response() const noexcept { return prefetched_.has_value(); }
  /// Whether that answer is an error, so that no other request to the server should come before
  /// try_acquire().
  [[nodiscard]] bool has_failed() const noexcept { return prefetched_ && prefetched_->error; }
  /// Releases the locks that prefetch() has acquired for these contenders.
  static void release_prefetched(Server& server, std::span<Contender* const> all) noexcept;

  [[nodiscard]] const LockRequest& lock_request() const noexcept { return writer_.lock_request(); }
  /// Whether the acquire has an entry in the queue.
  [[nodiscard]] bool is_queued() const noexcept { return is_in_record_; }
  /// Whether a notification has come that the lock was granted. The next try_acquire() acts on it.
  [[nodiscard]] bool is_notified() const { return wait_.has_grant(); }
  /// Detaches the entry in the queue, so that another thread can adopt it.
  [[nodiscard]] std::optional<QueueEntry> detach_queue_entry() noexcept;
  void adopt_queue_entry(std::string acquisition_id);

 private:
  /// What the last read of the record has shown of the holders and the queue.
  enum class LastRead {
    none,       ///< there was no read yet
    contended,  ///< another client holds the lock
    held_here,  ///< a thread of this process holds it
    full        ///< the queue takes no more waiters
  };
  enum class Confirmation { done, pending };
  struct Prefetched {
    Response response = {};
    std::exception_ptr error = {};
  };

  [[nodiscard]] bool may_queue() const noexcept { return queueing_.until != do_not_queue; }
  /// Sends the request with which an attempt begins.
  Response first_request();
  /// Whether the acquire has no entry, and no read has told it to stay out of the queue.
  [[nodiscard]] bool is_about_to_join() const noexcept;
  std::optional<CompactionDelay> pause_before_first_request();
  /// Acts on the record that came back. Sends more requests until there is a result.
  Attempt handle_result(Response response);
  /// Throws ServerError if the item is not the record of a lock.
  [[nodiscard]] Record read(Response& response);
  void recover_from(const std::exception& error);
  /// Takes a new acquisition id whenever our entry is not in the record. The entry may have been
  /// there, even if no read has shown it.
  void new_acquisition_id();

  void note_holding(const Record& found);
  /// Sends the next write that our lease needs to be valid. Returns nothing if it needs none.
  std::optional<Response> secure_lease(const Record& found, const Snapshot& snapshot);
  /// Replaces the record by one in which our lease begins anew.
  Response rewrite_with_lease(Record record, const Snapshot& snapshot);
  /// Turns our entry into a Granted, unless the server's own item or the time forbids that.
  Attempt check_grant(const Snapshot& snapshot, Record found, Clock::time_point started,
                      std::chrono::milliseconds lease, Confirmation confirmation);

  /// Describes a record in which we don't hold the lock, for next_action().
  [[nodiscard]] AcquireState acquire_state(const Record& found, const Response& response);
  void note_waiting(const Record& found, const Response& response, const AcquireState& at);
  /// Leaves the queue, and throws SlotsDiffer or WouldDeadlock, if the holders' mode rules out
  /// ours.
  void check_modes(const Record& found);
  [[nodiscard]] bool may_hold_beside_others(const Record& found) const;
  /// Adds to `at` whether the acquire can wait in the queue, and whether it must renew its entry.
  void evaluate_wait(const Record& found, AcquireState& at);
  Response perform_action(Action action, const Record& found, Cas cas);
  Response leave_queue();
  Contended report_contention(Record found, const AcquireState& at, const Response& response);
  /// Acts on a notification that the lock was granted.
  Attempt accept(const GrantNotice& grant);
  /// Whether a notified waiter must confirm its grant by a request, before it works.
  [[nodiscard]] bool must_confirm_first() const;

  /// Returns BlockedByGuard if `response` shows that the server has lost its memory, and its guard
  /// is closed. May replace `response` by a later one.
  std::optional<BlockedByGuard> find_guard(Response& response);
  /// Whether `snapshot` shows another epoch than the one whose guard was found open.
  [[nodiscard]] bool may_be_guarded(const Snapshot& snapshot) const;
  /// Removes the entry if `response` shows it.
  void withdraw(Response& response);

  /// Returns true, and removes our entry, if this server is the first home by another name. The
  /// holder in the record is then this very acquire.
  bool withdraw_if_same_server(const Record& found, const Snapshot& snapshot);
  Attempt check_other_home(Granted&& granted, const Admission& now, const Placement& placement);

  /// These send the further writes that a member of a named owner needs, if any.
  std::optional<Response> join_named_owner(const Record& found, const Snapshot& snapshot);
  std::optional<Response> propose_fencing_token(const Snapshot& snapshot);

  static void prefetch_in_one_request(Server& server, std::span<Contender* const> all);
  /// Sends one request of prefetch() for each of `senders`, in one round trip.
  static void send_first_requests(Server& server, std::span<Contender* const> senders,
                                  std::span<const Server::Write> requests);
  /// Replaces the records whose only entry is one that this process has released.
  static void replace_released(Server& server, std::span<Contender* const> all);
  /// Throws the error of prefetch(), if there was one.
  Response take_prefetched_response();

  [[nodiscard]] const RoutedLock& routed_lock() const noexcept { return lock_request().lock; }
  [[nodiscard]] const LockSpec& spec() const noexcept { return *routed_lock(); }

  EntryWriter writer_;
  HomeServers home_servers_;  // matters only in a move
  QueueWait wait_;            // receives the datagram of a grant
  ExpiredEntries expired_;    // ahead of ours
  Cohort cohort_;             // counts how often threads of this process have handed the lock on

  // Of the present entry, so forget() resets them.
  std::optional<Prefetched> prefetched_;        // which prefetch() has brought
  std::optional<std::pair<Record, Cas>> busy_;  // the last read, if others held the lock
  bool is_in_record_ = false;                   // our entry was in the record when it was last read

  // Of the whole acquire, so they outlast an entry.
  bool has_unacked_request_ = false;        // it could set back the END of an unconfirmed grant
  bool has_shown_unbounded_write_ = false;  // of the last answer: see secure_lease()
  LastRead last_read_ = LastRead::none;
  std::uint64_t entered_from_ = 0;  // the CAS id of the record to which we last appended our entry
  Queueing queueing_;
  RestartGuard guard_;
  bool may_pause_;  // before the first request
};

/// Removes an entry from the queue that no other thread takes over.
void remove_queue_entry(const QueueEntry& queue_entry) noexcept;
/// Locks a held key at one more server. Returns nothing if it is not free there. It needs no
/// restart guard, because the lease at `first` keeps other holders out. Throws Unavailable,
/// ServerError.
std::optional<Granted> acquire_at_second_home(RoutedLock lock, std::string label, HomeServer first,
                                              InheritedToken fence,
                                              std::chrono::milliseconds lease);

}  // namespace memcachedlock::detail
