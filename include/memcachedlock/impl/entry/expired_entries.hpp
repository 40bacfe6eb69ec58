// Finds the holders and waiters of a lock that have expired, usually because their process has
// crashed, and builds the writes that remove them.
//
// A waiter that is granted the lock must confirm the grant by writing to its entry. Until then it
// is an unconfirmed holder, which expires at the end of the confirmation grace.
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
  /// Finds the expired entries in `record`. If `defers_to_earlier_waiters` is set, an entry that is
  /// past its expiry time is left to the waiters ahead of us for a while, so that not all waiters
  /// write at once. May read the server's clock. Throws Unavailable, ServerError.
  void find(const Record& record, const std::string& acquisition_id,
            bool defers_to_earlier_waiters);

  /// Whether the last find() found expired entries that this acquire should remove now.
  [[nodiscard]] bool has_entries_to_remove() const noexcept {
    return !expired_ids_and_counts_.empty();
  }
  /// Whether this acquire has seen expired entries, including ones that it is leaving for the
  /// waiters ahead of it to remove.
  [[nodiscard]] bool has_seen_expired_entries() const noexcept {
    return expired_entry_first_seen_at_.has_value();
  }
  /// How long we may wait without writing to our queue entry before other clients presume us dead.
  /// Normally there is no such limit. But when a client was granted the lock and fails to
  /// confirm it, whoever removes that client also removes every waiter that has written nothing
  /// since the grant.
  [[nodiscard]] std::chrono::milliseconds max_time_without_write() const noexcept {
    return max_time_without_write_;
  }
  /// The latest time for our next poll, so that we notice promptly when a holder's lease expires.
  [[nodiscard]] Clock::time_point latest_poll_time() const noexcept { return latest_poll_time_; }
  /// If the first expired entry is a holder, reports through warn_of_dead_holder() that it never
  /// released the lock, and how long this process waited for it. REQUIRES: has_entries_to_remove().
  void warn_if_holder_expired(const Record& record) const noexcept;

  /// Returns the record without the expired entries if the caller should rewrite it with a `cas`.
  /// Returns nothing if the caller should append removal_log_ops() instead. A rewrite is better
  /// when there is much to remove or the item is full. But unlike an append, a rewrite fails if
  /// another client writes first, so it is never chosen twice in a row. `cas_id` is the CAS id of
  /// `record`.
  [[nodiscard]] std::optional<Record> pruned_record_if_rewriting(const Record& record,
                                                                 std::uint64_t cas_id);
  [[nodiscard]] std::string removal_log_ops() const;

  explicit ExpiredEntries(const RoutedLock& lock) : lock_(lock) {}

 private:
  [[nodiscard]] bool has_exceeded_lease(const Entry& holder, Clock::time_point unchanged_since,
                                        Clock::time_point now);
  void find_by_our_clock(const Record& record, const std::string& acquisition_id);
  void find_by_server_clock(const Record& record, const std::string& acquisition_id,
                            bool defers_to_earlier_waiters);

  const RoutedLock& lock_;
  // The acquisition id and the version (Entry::count) of each expired entry.
  std::vector<std::pair<std::string, std::uint64_t>> expired_ids_and_counts_;
  /// The acquisition ids of the waiters that wrote nothing while a new holder failed to confirm
  /// its grant. These waiters are presumed dead and are removed with that holder.
  std::vector<std::string> inactive_waiters_;
  std::optional<Clock::time_point> expired_entry_first_seen_at_;
  std::chrono::milliseconds max_time_without_write_ = std::chrono::milliseconds::max();
  Clock::time_point latest_poll_time_ = Clock::time_point::max();
  // For each entry of the record, when this process first saw it in its current state.
  std::vector<Clock::time_point> unchanged_since_;
  bool was_last_removal_rewrite_ = false;
  // The record's CAS id just before we last appended removals. If it is unchanged afterward, the
  // append failed because the item is full.
  std::uint64_t cas_id_before_last_removal_ = 0;
};

/// Rewrites `record` so that each holder that has not confirmed its grant expires within
/// `confirmation_grace` from now. Sends no request if no expiry time would change. This is best
/// effort, because a concurrent write makes the `cas` fail. Throws Unavailable, ServerError.
void shorten_unconfirmed_holders(Server& server, const Key& key, Record record, const Cas& cas);

}  // namespace memcachedlock::detail
