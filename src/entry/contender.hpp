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

#include "../waiting/backoff.hpp"
#include "../waiting/handoff.hpp"
#include "../waiting/lock_spec.hpp"
#include "action.hpp"
#include "entry_writer.hpp"
#include "expired_entries.hpp"
#include "held_entry.hpp"
#include "homes.hpp"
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
  struct Guarded {
    Clock::time_point until;
    bool is_pause = false;  ///< see Admission
  };
  /// The record has become long. The caller must pause, so that other clients can rewrite it.
  struct PauseFirst {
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
  using Attempt = std::variant<Granted, Contended, Guarded, PauseFirst, HeldAtOneHome,
                               OtherHomeFirst, SameServer>;

  /// `wake` is called in any thread when the lock was granted, and must not block.
  Contender(LockRequest&& lock_request, std::function<void()> wake, Waiting how);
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
  void limit_grants() noexcept;
  [[nodiscard]] Homes& homes() noexcept { return homes_; }
  void skip_restart_guard() noexcept { guard_ = RestartGuard::off; }

  static constexpr Clock::time_point never = Clock::time_point::min();
  /// When an attempt may join the record's queue.
  struct Queueing {
    /// The attempt joins only if the lock may be granted before this time.
    Clock::time_point until = never;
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
  [[nodiscard]] bool has_answer() const noexcept { return answer_.has_value(); }
  /// Whether that answer is an error, so that no other request to the server should come before
  /// try_acquire().
  [[nodiscard]] bool has_failed() const noexcept { return answer_ && answer_->error; }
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
  enum class LastRead { none, contended, held_here, full };
  struct Answer {
    Reply reply = {};
    std::exception_ptr error = {};
  };

  /// Sends one request of prefetch() for each of `senders`, in one round trip.
  static void send_first_requests(Server& server, std::span<Contender* const> senders,
                                  std::span<const Server::Write> requests);
  /// Replaces the records in which prefetch() has found only an entry that this process has
  /// released.
  static void replace_released(Server& server, std::span<Contender* const> all);

  /// Runs `part`. After an error, removes what it may have written, unless the acquire
  /// keeps its place in the queue for a retry.
  template <class F>
  Attempt attempt(const F& part);
  /// Acts on the record that came back. Sends more requests until there is a result.
  Attempt act_on(Reply reply);
  /// Returns Guarded if `reply` shows that the server has lost its memory, and its guard is closed.
  /// May replace `reply` by a later one.
  std::optional<Guarded> find_guard(Reply& reply);
  /// Whether `snapshot` shows another epoch than the one whose guard was found open.
  [[nodiscard]] bool may_be_guarded(const Snapshot& snapshot) const;
  /// Removes the entry if `reply` shows it.
  void withdraw(Reply& reply);
  [[nodiscard]] Situation situation(const Record& found, const Reply& reply);
  /// Sends the next write that a holder's lease needs to be valid. Returns nothing if it needs
  /// none.
  std::optional<Reply> complete(const Record& found, const Snapshot& snapshot);
  /// Renews the entry of a waiter, so that others don't remove it as expired.
  Reply renew_wait(const Record& found, const Cas& cas);
  /// Acts on a notification that the lock was granted.
  Attempt accept(const Grant& grant);
  /// Calls note_granted(), once in each epoch. Returns false if the server has restarted.
  [[nodiscard]] bool note_grant(const Admission& now);
  enum class Confirmation { done, pending };
  Attempt check_grant(const Snapshot& snapshot, Record found, Clock::time_point started,
                      std::chrono::milliseconds lease, Confirmation confirmation);
  /// Throws ServerError if the item is not the record of a lock.
  [[nodiscard]] Record read(Reply& reply);
  /// Takes a new acquisition id whenever our entry is not in the record. The entry may have been
  /// there, even if no read has shown it.
  void new_acquisition_id();
  [[nodiscard]] const LockAt& lock_at() const noexcept { return lock_request().lock; }
  [[nodiscard]] const LockSpec& spec() const noexcept { return *lock_at(); }

  EntryWriter writer_;
  Homes homes_;
  QueueWait wait_;
  ExpiredEntries expired_;
  Cohort cohort_;
  std::optional<Answer> answer_;                // to prefetch()
  std::optional<std::pair<Record, Cas>> busy_;  // the last read, if others held the lock
  bool is_in_record_ = false;                   // our entry was in the record when it was last read
  bool has_unanswered_request_ = false;         // it could set back the END of an unconfirmed grant
  bool has_landed_ = false;  // the last answer showed a write that is not bounded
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
std::optional<Granted> acquire_at_second_home(LockAt lock, std::string label, Home first,
                                              KeptFence fence);

}  // namespace memcachedlock::detail
