// Tracks one acquire's wait in the queue of a lock's record, and receives its grant notification.
#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <utility>

#include "../net/notification_socket.hpp"
#include "../platform/clock.hpp"
#include "../spec/lock_spec.hpp"
#include "../wire/record.hpp"
#include "entry_writer.hpp"

namespace memcachedlock::detail {

/// The state of one waiter in a lock's queue in memcached. It tracks how long the waiter's entry is
/// safe from removal by other clients. That time limits how long a notified waiter may use the lock
/// before it acknowledges the grant.
///
/// Used by one thread at a time.
class QueueWait {
 public:
  /// `wake` is called when a grant notification arrives. It may run on any thread and must not
  /// block.
  QueueWait(const RoutedLock& lock, std::function<void()> wake);

  /// Starts a wait and returns how long the queue entry should stay valid. Call this before writing
  /// the entry, because the notification may arrive before the response. `enqueued_at` is the
  /// current time, and is omitted if the entry was adopted.
  std::chrono::milliseconds begin(const std::string& acquisition_id,
                                  Clock::time_point enqueued_at = {});
  /// Ignores later notifications.
  void end() noexcept { pending_grant_.reset(); }
  /// Returns how long the queue entry stays valid after its last write.
  [[nodiscard]] std::chrono::milliseconds length() const noexcept { return length_; }
  /// Call this before refreshing the queue entry. Returns how long the refreshed entry should stay
  /// valid.
  [[nodiscard]] std::chrono::milliseconds lengthen_for_refresh();

  /// Records a poll in which `found` showed our entry still waiting.
  void note(const Record& found, const Entry& our_entry, const Response& response,
            const EntryWriter::LastWrite& written);
  [[nodiscard]] bool has_polled() const noexcept {
    return last_poll_sent_at_ != Clock::time_point{};
  }
  /// Whether this waiter can be notified, and notifications usually arrive.
  [[nodiscard]] bool is_notifiable() const;

  [[nodiscard]] bool has_grant() const { return pending_grant_ && pending_grant_->is_granted(); }
  [[nodiscard]] std::optional<GrantNotice> take_grant();
  /// Records that the acquire has learned of its grant. Returns true only on the first call of a
  /// wait.
  [[nodiscard]] bool note_grant_known() noexcept { return !std::exchange(knows_of_grant_, true); }
  /// The short lease that a notified waiter has without sending a request. It counts from the
  /// waiter's last poll, because the lock was granted after that poll.
  struct Lease {
    Clock::time_point started{};
    std::chrono::milliseconds length{0};
    Snapshot snapshot;  ///< synthesized from the notification, in place of a poll's result
  };
  /// Returns the short lease that `grant` provides. Returns nothing if the waiter must first
  /// acknowledge the grant in memcached, for example because less than half of that lease remains
  /// or the server metadata may have changed.
  [[nodiscard]] std::optional<Lease> lease_from_notification(
      const GrantNotice& grant, const Entry& our_entry,
      std::chrono::milliseconds requested_lease) const;
  /// Returns the server metadata as it was first read during this wait.
  [[nodiscard]] const std::optional<VersionedMetadata>& metadata() const noexcept {
    return metadata_;
  }

 private:
  const RoutedLock& lock_;
  const std::function<void()> wake_;
  std::optional<PendingGrant> pending_grant_;
  Clock::time_point enqueued_at_{};        // a time just before the entry was written
  Clock::time_point last_poll_sent_at_{};  // when the last poll that showed us waiting was sent
  Clock::time_point until_{};              // other clients do not remove the entry before this time
  std::optional<VersionedMetadata> metadata_;
  std::uint64_t incarnation_ = 0;
  bool has_notify_address_ = false;
  bool item_outlives_grace_period_ =
      false;  // the item outlives the last poll by `confirmation_grace` or more
  bool knows_of_grant_ = false;
  std::chrono::milliseconds length_{0};
};

}  // namespace memcachedlock::detail
