// The expired entries of a lock's record, and how waiters remove them.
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

/// The expired entries of a record (PROTOCOL.md, "Expired entries"). A holder whose lease may still
/// run is never among them. A live waiter may be, if it was silent, and then joins the queue again.
///
/// Used by one thread at a time.
class ExpiredEntries {
 public:
  /// Finds the expired entries of a record. With `staggers_removal`, the waiters before us get time
  /// to remove those first whose END has passed. May read the server's clock. Throws Unavailable,
  /// ServerError.
  void find(const Record& found, const std::string& acquisition_id, bool staggers_removal);

  /// Whether it is our turn to remove some.
  [[nodiscard]] bool any() const noexcept { return !expired_.empty(); }
  /// Whether expired entries were seen that others may be about to remove.
  [[nodiscard]] bool has_seen_expired() const noexcept { return seen_since_.has_value(); }
  /// How long a waiter may write nothing. That is short while a holder is late to confirm its
  /// grant, because silent waiters are removed together with it.
  [[nodiscard]] std::chrono::milliseconds idle_timeout() const noexcept { return idle_timeout_; }
  /// When the record must be read again, so that an expiry is noticed at once.
  [[nodiscard]] Clock::time_point next_check() const noexcept { return next_check_; }
  /// Calls warn_of_dead_holder() if the first expired entry is a holder. REQUIRES: any().
  void warn_of_long_lease(const Record& found) const noexcept;

  /// Returns the record without the expired entries, if it should be replaced by `cas`. Otherwise
  /// append removals(), which succeeds whatever others write. A `cas` is better if there is much to
  /// remove or the item is full, but fails if others write first. So it is used at most every other
  /// time. `cas_id` is that of the record.
  [[nodiscard]] std::optional<Record> without_expired(const Record& found, std::uint64_t cas_id);
  [[nodiscard]] std::string removals() const;

  explicit ExpiredEntries(const RoutedLock& lock) : lock_(lock) {}

 private:
  [[nodiscard]] bool has_exceeded_lease(const Entry& holder, Clock::time_point since,
                                        Clock::time_point now);
  void find_by_our_clock(const Record& found, const std::string& acquisition_id);
  void find_by_end(const Record& found, const std::string& acquisition_id, bool staggers_removal);

  const RoutedLock& lock_;
  std::vector<std::pair<std::string, std::uint64_t>> expired_;  // acquisition id and COUNT
  /// Acquisition ids of waiters that wrote nothing while a holder did not confirm. They count as
  /// expired, too.
  std::vector<std::string> inactive_waiters_;
  std::optional<Clock::time_point> seen_since_;
  std::chrono::milliseconds idle_timeout_ = std::chrono::milliseconds::max();
  Clock::time_point next_check_ = Clock::time_point::max();
  std::vector<Clock::time_point> unchanged_since_;  // for each entry: see observe_entries()
  bool replaced_last_ = false;
  std::uint64_t appended_to_ = 0;  // the CAS id of the record that got our last removals
};

/// Rewrites `record` so that holders which have not confirmed reach their END after the grace.
/// Makes no request if there is none. Others may write first. Throws Unavailable, ServerError.
void shorten_unconfirmed(Server& server, const Key& key, Record record, const Cas& cas);

}  // namespace memcachedlock::detail
