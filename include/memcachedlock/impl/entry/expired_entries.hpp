// Finds the holders and waiters of a lock that have expired, usually because their process has
// crashed, and builds the writes that remove them.
//
// A waiter that is granted the lock must confirm, which means to acknowledge the grant by writing
// to its entry. Until then it is an unconfirmed holder, and expires after a short timeout.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "../platform/clock.hpp"
#include "../spec/lock_spec.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

/// Finds the expired entries of a record (PROTOCOL.md, "Expired entries"). A holder whose lease may
/// still be valid is never among them. A live waiter may be, if it has written nothing for too
/// long, in which case it rejoins the queue.
///
/// Used by one thread at a time.
class ExpiredEntries {
 public:
  /// Finds the expired entries in `found`. If `defers_to_earlier_waiters` is set, an entry that is
  /// past its expiry time is left to the waiters ahead of us for a while, so that not all waiters
  /// write at once. May read the server's clock. Throws Unavailable, ServerError.
  void find(const Record& found, const std::string& acquisition_id, bool defers_to_earlier_waiters);

  /// Whether the last find() found entries that this acquire should remove now.
  [[nodiscard]] bool any() const noexcept { return !expired_.empty(); }
  /// Whether this acquire has seen expired entries, including ones that it is leaving for the
  /// waiters ahead of it to remove.
  [[nodiscard]] bool has_seen_expired() const noexcept { return expired_seen_since_.has_value(); }
  /// How long a waiter may go without writing to its entry before other clients presume it dead.
  /// There is a limit only while a new holder is late in acknowledging its grant, because the
  /// client that removes such a holder also removes all waiters that have written nothing in the
  /// meantime.
  [[nodiscard]] std::chrono::milliseconds idle_timeout() const noexcept { return idle_timeout_; }
  /// When the record must be read again, so that an expiry is noticed at once.
  [[nodiscard]] Clock::time_point next_check() const noexcept { return next_check_; }
  /// If the first expired entry is a holder, passes it to warn_of_dead_holder() with the time that
  /// this process has waited for it. REQUIRES: any().
  void warn_if_holder_expired(const Record& found) const noexcept;

  /// Returns the record without the expired entries if the caller should rewrite it with a `cas`.
  /// Returns nothing if the caller should append removals() instead. A rewrite is better when there
  /// is much to remove or the item is full, but unlike an append it fails on a concurrent write, so
  /// it is never chosen twice in a row. `cas_id` is the CAS id of `found`.
  [[nodiscard]] std::optional<Record> choose_pruned_rewrite(const Record& found,
                                                            std::uint64_t cas_id);
  [[nodiscard]] std::string removals() const;

  explicit ExpiredEntries(const RoutedLock& lock) : lock_(lock) {}

 private:
  [[nodiscard]] bool has_exceeded_lease(const Entry& holder, Clock::time_point since,
                                        Clock::time_point now);
  void find_by_our_clock(const Record& found, const std::string& acquisition_id);
  void find_by_server_clock(const Record& found, const std::string& acquisition_id,
                            bool defers_to_earlier_waiters);

  const RoutedLock& lock_;
  std::vector<std::pair<std::string, std::uint64_t>> expired_;  // acquisition id and COUNT
  /// The acquisition ids of the waiters that wrote nothing while a new holder failed to acknowledge
  /// its grant. These waiters are presumed dead and are removed with that holder.
  std::vector<std::string> inactive_waiters_;
  std::optional<Clock::time_point> expired_seen_since_;
  std::chrono::milliseconds idle_timeout_ = std::chrono::milliseconds::max();
  Clock::time_point next_check_ = Clock::time_point::max();
  // For each entry of the record, when this process first saw it in its current state.
  std::vector<Clock::time_point> unchanged_since_;
  bool was_last_removal_rewrite_ = false;
  std::uint64_t appended_at_cas_id_ = 0;  // the record's CAS id before we last appended removals
};

/// Rewrites `record` so that each holder that has not acknowledged its grant expires within
/// `confirmation_grace` from now. Sends no request if no expiry time would change. This is best
/// effort, because a concurrent write makes the `cas` fail. Throws Unavailable, ServerError.
void shorten_unconfirmed_holders(Server& server, const Key& key, Record record, const Cas& cas);

}  // namespace memcachedlock::detail
