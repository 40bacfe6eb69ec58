// Gathers the inputs of decide_expiry() (rules/expiry_decision.hpp), and builds the writes that
// remove the expired entries.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "../platform/clock.hpp"
#include "../rules/expiry_decision.hpp"
#include "../spec/lock_spec.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

/// Used by one thread at a time. Each `record` argument must be the one that find() last received.
class ExpiredEntries {
 public:
  /// Finds the expired entries in `record`. May read the server's clock. Throws Unavailable,
  /// ServerError.
  void find(const Record& record, const std::string& acquisition_id,
            bool defers_to_earlier_waiters);

  [[nodiscard]] const ExpiryDecision& decision() const noexcept { return decision_; }
  /// If the first expired entry is a holder, reports through warn_of_dead_holder() that it never
  /// released the lock, and how long this process waited for it. REQUIRES: decision() has removals.
  void warn_if_holder_expired(const Record& record) const noexcept;

  /// Returns the record without the expired entries if the caller should rewrite it with a `cas`.
  /// Returns nothing if the caller should append removal_log_ops() instead. A rewrite is better
  /// when there is much to remove or the item is full. But unlike an append, a rewrite fails if
  /// another client writes first, so it is chosen at most twice in a row. The second attempt helps
  /// because the live waiters all write at about this time. `cas_id` is the CAS id of `record`.
  [[nodiscard]] std::optional<Record> pruned_record_if_rewriting(const Record& record,
                                                                 std::uint64_t cas_id);
  [[nodiscard]] std::string removal_log_ops(const Record& record) const;

  explicit ExpiredEntries(const RoutedLock& lock) : lock_(lock) {}

 private:
  const RoutedLock& lock_;
  ExpiryDecision decision_;
  // For each entry of the record, when this process first saw it in its current state.
  std::vector<Clock::time_point> unchanged_since_;
  int consecutive_rewrites_ = 0;
  // The record's CAS id just before we last appended removals. If it is unchanged afterward, the
  // append failed because the item is full.
  std::uint64_t cas_id_before_last_removal_ = 0;
};

/// Rewrites `record` so that each holder that has not confirmed its grant expires within
/// `confirmation_grace` from now. Sends no request if no expiry time would change. This is best
/// effort, because a concurrent write makes the `cas` fail. Throws Unavailable, ServerError.
void shorten_unconfirmed_holders(Server& server, const Key& key, Record record, const Cas& cas);

}  // namespace memcachedlock::detail
