// The expired entries of a lock's record, and how waiters remove them.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "../platform/clock.hpp"
#include "../waiting/lock_spec.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

/// The expired entries before ours. An entry whose lease or wait may still run is never among them.
///
/// Used by one thread at a time.
class ExpiredEntries {
 public:
  /// Finds the expired entries of a record. With `takes_turns`, the waiters before us get time to
  /// remove them first. May read the server's clock. Throws Unavailable, ServerError.
  void find(const Record& found, const std::string& acquisition_id, bool takes_turns);

  /// Whether it is our turn to remove some.
  [[nodiscard]] bool any() const noexcept { return !expired_.empty(); }
  /// Whether expired entries were seen that others may be about to remove.
  [[nodiscard]] bool are_seen() const noexcept { return seen_since_.has_value(); }
  /// Whether a holder that was granted the lock has not confirmed it. Waiters that write nothing
  /// now are removed together with it.
  [[nodiscard]] bool has_unconfirmed_holder() const noexcept { return has_unconfirmed_holder_; }

  /// Returns the record without the expired entries, if it should be replaced by `cas`. Otherwise
  /// append removals(), which succeeds whatever others write. A `cas` is better if there is much to
  /// remove or the item is full, but fails if others write first. So it is used at most every other
  /// time. `cas_id` is that of the record.
  [[nodiscard]] std::optional<Record> rest_of(const Record& found, std::uint64_t cas_id);
  [[nodiscard]] std::string removals() const;

  explicit ExpiredEntries(const LockAt& lock) : lock_(lock) {}

 private:
  [[nodiscard]] bool is_over_by_our_clock(const Record& found, const Entry& holder,
                                          const std::string& acquisition_id);

  const LockAt& lock_;
  std::vector<std::pair<std::string, std::uint64_t>> expired_;  // acquisition id and COUNT
  /// Acquisition ids of waiters that wrote nothing while a holder did not confirm. They count as
  /// expired, too.
  std::vector<std::string> inactive_waiters_;
  std::optional<Clock::time_point> seen_since_;
  bool has_unconfirmed_holder_ = false;
  bool replaced_last_ = false;
  std::uint64_t appended_to_ = 0;  // the CAS id of the record that got our last removals
};

/// Rewrites `record` so that holders which have not confirmed reach their END after the grace.
/// Makes no request if there is none. Others may write first. Throws Unavailable, ServerError.
void shorten_unconfirmed(Server& server, const Key& key, Record record, const Cas& cas);

}  // namespace memcachedlock::detail
