// Tells waiters by UDP datagram that they have been granted a lock. The lock's record (its queue of
// holders and waiters in memcached) remains authoritative, because a datagram may be lost, delayed,
// duplicated or forged. A waiter accepts only datagrams that carry its acquisition id (the random
// id of its queue entry), so these ids must stay secret.
#pragma once

#include <atomic>
#include <chrono>
#include <functional>
#include <list>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "../platform/clock.hpp"
#include "../platform/mutex.hpp"
#include "../wire/notification.hpp"
#include "../wire/record.hpp"
#include "environment.hpp"

namespace memcachedlock::detail {

/// Receives the notifications for one acquisition id while that acquire waits, or those that carry
/// the EntrySecrets::proof of its predecessor. Thread-safe.
class PendingGrant {
 public:
  /// `wake` is called when a grant or a wanted hint arrives. It may run on any thread and must not
  /// block.
  PendingGrant(std::string acquisition_id, std::function<void()> wake, bool wants_hint = false);
  ~PendingGrant();
  PendingGrant(const PendingGrant&) = delete;
  PendingGrant& operator=(const PendingGrant&) = delete;

  [[nodiscard]] bool is_notified() const;
  std::optional<GrantNotice> take();
  /// Returns whether the holder has announced its release since the last call. That grants nothing.
  bool take_hint() noexcept { return is_hinted_.exchange(false); }

  /// Delivers a grant to the waiter with this acquisition id. Returns false if no such waiter
  /// exists.
  static bool deliver(std::string_view acquisition_id, GrantNotice grant);
  /// Does nothing if no such waiter exists, or if it wants no hint.
  static void deliver_hint(std::string_view acquisition_id);

 private:
  struct Registry;

  const std::string acquisition_id_;
  const std::function<void()> wake_;
  const bool wants_hint_;
  std::atomic<bool> is_hinted_{false};
  mutable Mutex mutex_;
  std::optional<GrantNotice> grant_ MCL_GUARDED_BY(mutex_);
};

/// A process's UDP socket for notifications about the locks on one server. Thread-safe.
///
/// The socket is opened when the process first appends to a lock's queue on that server or waits
/// for the response to a release. It is bound to the local address through which this host reaches
/// the server. If the server is on loopback or a Unix socket, that is the loopback address, which
/// no other host can reach. A process sends to a loopback address only if it also reaches the
/// server over loopback.
///
/// The socket has no dedicated thread. One of the waiting threads reads it and wakes the others
/// (the leader/followers pattern). Acquires from event loops have no waiting thread, so the
/// background thread that runs them reads the socket. A holder also reads the socket when it
/// releases its lock.
class NotificationSocket : public std::enable_shared_from_this<NotificationSocket> {
 public:
  NotificationSocket() = default;
  ~NotificationSocket();
  NotificationSocket(const NotificationSocket&) = delete;
  NotificationSocket& operator=(const NotificationSocket&) = delete;

  /// Returns the address at which this process receives notifications, in the format that is stored
  /// in memcached (`7f000001.5000` for 127.0.0.1:5000), or `-` if the process cannot be notified.
  /// Opens the socket if necessary. `peer` is the server's numeric address or the path of its Unix
  /// socket.
  [[nodiscard]] std::string address(const std::string& peer);
  /// Like address(), but never opens the socket.
  [[nodiscard]] std::string address_if_open() const;
  /// Tells a waiter that it has been granted the lock. A waiter in another process is notified only
  /// if `notify_remote` is set. Does not block.
  void notify_waiter(const Entry& waiter, const GrantNotice& grant, bool notify_remote);
  /// Like notify_waiter(), but only hints that the holder is sending its release.
  void hint_waiter(const Entry& waiter, bool notify_remote);
  /// Sends the grant as a datagram, even to a waiter of this process.
  void send(const Entry& waiter, const GrantNotice& grant);

  /// Tells a holder that a waiter is queued behind it, which saves the holder a round trip when it
  /// releases the lock. Does not block.
  void notify_holder_of_waiter(const Entry& holder);
  /// Returns whether the holder with this acquisition id was told since the last call that a waiter
  /// is queued behind it. Does not read the socket (see receive_now()).
  [[nodiscard]] bool take_waiter_notice(std::string_view holder_id) {
    return holders_with_waiters_.take(holder_id);
  }

  /// Tells `predecessor` where to announce its departure. Does not block.
  void introduce(const Entry& waiter, const Entry& predecessor);
  /// Sends a DepartureMessage to the waiter that has last introduced itself to this holder. Returns
  /// false if none has.
  bool announce_departure(std::string_view holder_id,
                          std::optional<std::uint64_t> finished_in_epoch);
  /// Records that a waiter has started ahead of its notification, which is then not late.
  void note_early_start(std::string_view waiter_id) { hinted_waiters_.add(waiter_id); }

  /// Whether the operator has switched notifications off (MEMCACHEDLOCK_NOTIFY=off).
  [[nodiscard]] bool is_disabled() const { return is_disabled_; }
  /// Whether other processes can notify this one. Always false before the first address() call. If
  /// the socket fails or this host's address changes, a later address() call opens a new socket, at
  /// most once every 5 s.
  [[nodiscard]] bool is_open() const { return has_channel_.load(); }
  /// Whether notifications have been arriving reliably, in which case waiters can poll less often.
  [[nodiscard]] bool are_notifications_reliable() const {
    return is_open() && unreliability_score_.load() < unreliability_threshold;
  }
  /// Records that a notification has arrived.
  void note_notification_received();
  /// Records that a waiter discovered its grant by polling, so the notification was missed.
  void note_missed_notification();
  /// Returns how many notifications have arrived, since the last call, for waiters that had already
  /// stopped waiting.
  [[nodiscard]] unsigned take_late_notification_count() {
    return late_notification_count_.exchange(0);
  }

  /// A thread that is waiting for a notification. Only one of these threads reads the socket at a
  /// time, and it delivers the notifications for the others too.
  class Reader {
   public:
    virtual ~Reader() = default;
    /// Tells this thread to start reading the socket. Must not call back into the
    /// NotificationSocket.
    virtual void take_over() noexcept = 0;
  };
  /// Registers a waiting thread. Returns true if it is the only one and must read the socket.
  bool add_reader(Reader& reader);
  /// Unregisters a waiting thread. If it was reading the socket, the next one takes over.
  void remove_reader(Reader& reader);
  /// Waits for messages and delivers them. Only the thread that currently reads the socket may call
  /// this, and only if is_open(). Returns after a message, at `until`, after interrupt(), or
  /// spuriously.
  void receive(Clock::time_point until);
  void interrupt() noexcept;
  /// Delivers the messages that have already arrived, without blocking. Any thread may call this.
  void receive_now();

 private:
  // A missed notification adds 2 to `unreliability_score_`, and a received one subtracts 1. The
  // score therefore rises when more than a third are missed, and waiters stop relying on
  // notifications once it reaches the threshold below.
  static constexpr int unreliability_threshold = 5;
  static constexpr int max_unreliability_score = 8;
  static constexpr std::chrono::seconds reopen_interval{5};

  static constexpr std::size_t max_remembered_messages = 64;

  struct Channel;
  [[nodiscard]] std::shared_ptr<Channel> channel() const;
  void open_or_rebind_channel(const std::string& peer) MCL_REQUIRES(channel_mutex_);
  void close_channel(const std::shared_ptr<Channel>& failed_channel);
  [[nodiscard]] int sending_socket(int family);
  void send(std::string_view notify_address, const std::string& message);
  enum class ReadUntil { first_grant, empty };
  void read_and_deliver(int socket, ReadUntil until);
  void deliver_neighbor_message(std::string_view text);

  /// A bounded set of acquisition ids, which forgets the oldest one when it is full. Thread-safe.
  class RecentIds {
   public:
    void add(std::string_view id);
    bool take(std::string_view id);

   private:
    Mutex mutex_;
    std::vector<std::string> ids_ MCL_GUARDED_BY(mutex_);
  };

  const bool is_disabled_ = notifications_disabled();
  std::atomic<bool> has_channel_{false};  // Whether channel_ is set. Readable without the mutex.
  std::atomic<int> unreliability_score_{0};
  std::atomic<unsigned> late_notification_count_{0};
  mutable Mutex channel_mutex_;  // No other mutex may be locked while this one is held.
  std::shared_ptr<Channel> channel_ MCL_GUARDED_BY(channel_mutex_);
  // The earliest time for the next attempt to open the receiving socket.
  Clock::time_point next_open_attempt_ MCL_GUARDED_BY(channel_mutex_){};
  Mutex mutex_;
  std::list<Reader*> readers_ MCL_GUARDED_BY(mutex_);  // The first one reads the socket.
  // A holder that is forgotten here only needs one more round trip to release its lock.
  RecentIds holders_with_waiters_;
  // These waiters may have the lock before their notification arrives, although it is not late.
  RecentIds hinted_waiters_;
  // The most recent introductions. A waiter that is forgotten here gets an ordinary notification.
  std::vector<IntroductionMessage> introductions_ MCL_GUARDED_BY(mutex_);
  int ipv4_send_socket_ MCL_GUARDED_BY(mutex_) = -1;
  int ipv6_send_socket_ MCL_GUARDED_BY(mutex_) = -1;
};

}  // namespace memcachedlock::detail
