// Notifies waiters, by a datagram, that they hold a lock. The record in memcached decides which
// client holds it, because a datagram may be lost, late, doubled or forged. A waiter believes only
// a datagram that has its acquisition id, so these ids must stay secret.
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

/// Receives the notification for one acquisition id, as long as that acquire waits. Thread safe.
class PendingGrant {
 public:
  /// `wake` is called in any thread once there is a grant, and must not block.
  PendingGrant(std::string acquisition_id, std::function<void()> wake);
  ~PendingGrant();
  PendingGrant(const PendingGrant&) = delete;
  PendingGrant& operator=(const PendingGrant&) = delete;

  [[nodiscard]] bool is_granted() const;
  std::optional<GrantNotice> take();

  /// Gives a grant to the waiter with this acquisition id. Returns false if there is none.
  static bool deliver(std::string_view acquisition_id, GrantNotice grant);

 private:
  struct All;

  const std::string acquisition_id_;
  const std::function<void()> wake_;
  mutable Mutex mutex_;
  std::optional<GrantNotice> grant_ MCL_GUARDED_BY(mutex_);
};

/// The UDP socket of a process for the locks of one server. Thread safe.
///
/// It is opened when the process first appends to a record there, or waits for the answer to a
/// release. It is bound to the address from which this host reaches that server. For a loopback
/// address or a Unix socket that is the loopback, so no other host can send to it. Nothing is sent
/// to a loopback address, unless the sender reaches the server over the loopback too.
///
/// The socket has no thread of its own. One of the waiting threads reads it and wakes the others.
/// For event loops, a thread that runs their steps does so. A holder reads it as it releases.
class NotificationSocket : public std::enable_shared_from_this<NotificationSocket> {
 public:
  NotificationSocket() = default;
  ~NotificationSocket();
  NotificationSocket(const NotificationSocket&) = delete;
  NotificationSocket& operator=(const NotificationSocket&) = delete;

  /// Returns the address for notifications, as a record contains it, or `-` if this process can't
  /// be notified. Opens the socket if needed. `peer` is the server's numeric address, or the path
  /// of its Unix socket.
  [[nodiscard]] std::string address(const std::string& peer);
  /// Returns the same address without opening the socket.
  [[nodiscard]] std::string known_address() const;
  /// Notifies a waiter that it holds the lock. Waiters of other processes are notified only if
  /// `others`. Does not block.
  void notify_waiter(const Entry& waiter, const GrantNotice& grant, bool others);
  /// Sends the grant as a datagram, even to a waiter of this process.
  void send(const Entry& waiter, const GrantNotice& grant);

  /// Notifies a holder that a client waits behind it, which saves a request when it releases. Does
  /// not block.
  void notify_of_waiter(const Entry& holder);
  /// Whether this holder was notified of a waiter since the last call.
  [[nodiscard]] bool take_waiter_notice(const std::string& holder);

  /// Whether the operator has switched notifications off (MEMCACHEDLOCK_NOTIFY=off).
  [[nodiscard]] bool is_off() const { return is_off_; }
  /// Whether other processes can notify this one. Known once address() was called. If the socket
  /// fails, or this host's address changes, a later address() opens another one, but not within 5
  /// s.
  [[nodiscard]] bool is_open() const { return opened_.load(); }
  /// Whether most notifications have arrived lately, so that waiters need to poll only rarely.
  [[nodiscard]] bool is_trusted() const { return is_open() && missed_.load() < too_many_missed; }
  /// Notes that a notification has arrived.
  void note_notified();
  /// Notes that a waiter found by polling that it holds the lock.
  void note_missed_notification();
  /// Returns how many notifications came too late for their waiters since the last call.
  [[nodiscard]] unsigned take_late_count() { return late_.exchange(0); }

  /// A thread that waits for a notification. One of these threads reads for all.
  class Reader {
   public:
    virtual ~Reader() = default;
    /// Makes this thread read from now on. Must not call the NotificationSocket.
    virtual void take_over() noexcept = 0;
  };
  /// Adds a waiting thread, and returns whether it must read now.
  bool add_reader(Reader& reader);
  /// Removes a waiting thread. If it was reading, the next one takes over.
  void remove_reader(Reader& reader);
  /// Delivers messages as they arrive. For the thread that reads, if is_open(). Returns after a
  /// message, at `until`, or after interrupt(), and sometimes earlier.
  void receive(Clock::time_point until);
  void interrupt() noexcept;
  /// Delivers the messages that have arrived. May be called by any thread.
  void receive_now();

 private:
  // A missed notification adds 2 to `missed_`, and one that arrives takes 1 off. So waiters do not
  // rely on notifications if more than a third are missed.
  static constexpr int too_many_missed = 5;
  static constexpr int most_missed = 8;
  static constexpr std::chrono::seconds retry_pause{5};

  struct Channel;
  [[nodiscard]] std::shared_ptr<Channel> channel() const;
  void renew(const std::string& peer) MCL_REQUIRES(channel_mutex_);
  void close_channel(const std::shared_ptr<Channel>& broken);
  [[nodiscard]] int sender(int family);
  void send(std::string_view notify_address, const std::string& message);
  enum class Until { first_grant, empty };
  void deliver(int socket, Until until);
  void note_queued(std::string_view holder);

  const bool is_off_ = notifications_disabled();
  std::atomic<bool> opened_{false};  // whether there is a channel
  std::atomic<int> missed_{0};
  std::atomic<unsigned> late_{0};
  mutable Mutex channel_mutex_;  // no other mutex is locked under it
  std::shared_ptr<Channel> channel_ MCL_GUARDED_BY(channel_mutex_);
  Clock::time_point next_try_ MCL_GUARDED_BY(channel_mutex_){};  // to open a channel
  Mutex mutex_;
  std::list<Reader*> readers_ MCL_GUARDED_BY(mutex_);  // the first one reads
  std::vector<std::string> holders_with_waiters_
      MCL_GUARDED_BY(mutex_);  // holders with a waiter behind them
  int ipv4_sender_ MCL_GUARDED_BY(mutex_) = -1;
  int ipv6_sender_ MCL_GUARDED_BY(mutex_) = -1;
};

}  // namespace memcachedlock::detail
