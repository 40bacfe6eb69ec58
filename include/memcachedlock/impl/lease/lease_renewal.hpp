// The requests that renew a holder's lease, or turn it into a reservation for its owner.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>

#include "../entry/held_entry.hpp"
#include "../platform/clock.hpp"
#include "../server/server.hpp"
#include "../spec/renewal_policy.hpp"

namespace memcachedlock::detail {

enum class RenewalKind { lease, reservation };

/// One renewal of one entry. What it writes next depends only on the answers so far. The caller
/// sends the requests, so that many renewals can share a round trip.
///
/// The caller holds the entry's mutex while it uses this object. The object must not move between
/// next() and evaluate(), because the request refers to a record in it.
class LeaseRenewal {
 public:
  LeaseRenewal(HeldEntry& entry, std::chrono::milliseconds lease, RenewalKind kind)
      : own_(&entry), lease_(lease), reserves_(kind == RenewalKind::reservation) {}

  [[nodiscard]] Server::Write next();
  enum class Verdict {
    again,    ///< send next(): others wrote too, or the item expires too early
    applied,  ///< memcached has the new lease
    missing,  ///< the server has lost its memory: send next() after an LockReclaim
    lost      ///< the lock is not ours any more
  };
  Verdict evaluate(Clock::time_point sent_at, const Snapshot& found);

  /// Starts the new lease after evaluate() has returned `applied`. Returns false if the answer came
  /// too late.
  bool begin(const RenewalPolicy& policy);
  /// Returns until when the lease is valid if its entry was written, but the item expires earlier.
  [[nodiscard]] Clock::time_point partial_end() const noexcept { return partial_end_; }

  [[nodiscard]] HeldEntry& entry() const noexcept { return *own_; }
  [[nodiscard]] std::chrono::milliseconds lease() const noexcept { return lease_; }

 private:
  /// A word is appended, which never conflicts with other writers. A record replaces the whole item
  /// by `cas`, and sets the item's expiry.
  enum class Way { any, log_op, record };

  /// `end` is the END that was written.
  [[nodiscard]] Verdict evaluate_write(std::int64_t end);
  /// Whether the entry should get a higher LEASE_MS, which only a record can write.
  [[nodiscard]] bool exceeds_recorded_lease(const Entry& entry) const;
  [[nodiscard]] Way way_after_failure(const Entry& entry);
  [[nodiscard]] Server::Write append_request(const Entry& entry) const;
  [[nodiscard]] Server::Write whole_record();

  HeldEntry* own_;
  std::chrono::milliseconds lease_;
  bool reserves_;
  Way way_ = Way::any;
  int failed_records_ = 0;
  bool is_record_ = false;   // whether the last request wrote a record
  bool has_landed_ = false;  // whether the last answer showed what was written
  Record sent_;              // that record
  std::uint64_t count_ = 0;  // COUNT of the entry in the last request; 0 if that only read
  std::optional<Clock::time_point> began_;  // before the first request; the lease counts from it
  Clock::time_point partial_end_{};
};

}  // namespace memcachedlock::detail
