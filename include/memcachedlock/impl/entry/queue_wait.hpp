// The wait of one acquire in the queue of a lock's record, and the notification that ends it.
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

/// Knows until when a notified waiter may rely on the lock: others do not remove its entry before.
///
/// Used by one thread at a time.
class QueueWait {
 public:
  /// `wake` is called in any thread when a notification has come, and must not block.
  QueueWait(const RoutedLock& lock, std::function<void()> wake);

  /// Begins a wait, and returns how long the entry is to wait. To be called before the entry is
  /// written, because the notification may come before the answer. `entered` is the present time,
  /// or nothing if another thread has written the entry.
  std::chrono::milliseconds begin(const std::string& acquisition_id,
                                  Clock::time_point entered = {});
  /// Ignores later notifications.
  void end() noexcept { pending_grant_.reset(); }
  /// Returns how long the entry waits, as it was last written.
  [[nodiscard]] std::chrono::milliseconds length() const noexcept { return length_; }
  /// To be called before the wait is renewed. Returns its new length.
  [[nodiscard]] std::chrono::milliseconds prolong();

  /// Takes note of a poll that has shown our entry `own` waiting in `found`.
  void note(const Record& found, const Entry& own, const Response& response,
            const EntryWriter::LastWrite& written);
  [[nodiscard]] bool has_polled() const noexcept { return polled_ != Clock::time_point{}; }
  /// Whether this waiter can be notified, and notifications usually arrive.
  [[nodiscard]] bool is_notifiable() const;

  [[nodiscard]] bool has_grant() const { return pending_grant_ && pending_grant_->is_granted(); }
  [[nodiscard]] std::optional<GrantNotice> take_grant();
  /// Notes that the acquire knows of its grant. True the first time.
  [[nodiscard]] bool note_grant_known() noexcept { return !std::exchange(knows_of_grant_, true); }
  /// The lease of a notified waiter, which needs no request. It counts from the waiter's last poll,
  /// because the lock was granted after that.
  struct Lease {
    Clock::time_point started{};
    std::chrono::milliseconds length{0};
    Snapshot snapshot;  ///< as a poll would have found it
  };
  /// Returns nothing if little is left of the lease, or if the server's item may have changed.
  [[nodiscard]] std::optional<Lease> lease_of(const GrantNotice& grant, const Entry& own,
                                              std::chrono::milliseconds wanted) const;
  /// Returns the server's own item as it was when the entry was written.
  [[nodiscard]] const std::optional<VersionedMetadata>& metadata() const noexcept {
    return metadata_;
  }

 private:
  const RoutedLock& lock_;
  const std::function<void()> wake_;
  std::optional<PendingGrant> pending_grant_;
  Clock::time_point entered_{};  // before the entry was written
  Clock::time_point polled_{};   // before the last poll that showed us waiting
  Clock::time_point until_{};    // others do not remove the entry before
  std::optional<VersionedMetadata> metadata_;
  std::uint64_t incarnation_ = 0;
  bool is_reachable_ = false;
  bool item_lasts_ = false;  // the item lives for a grace after the last poll
  bool knows_of_grant_ = false;
  std::chrono::milliseconds length_{0};
};

}  // namespace memcachedlock::detail
