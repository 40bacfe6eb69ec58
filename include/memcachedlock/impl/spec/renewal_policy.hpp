// Decides how long each renewal of a lease lasts, and when renewals stop (PROTOCOL.md, "Rules of
// growing leases").
//
// Most leases have a fixed length, LockOptions::timeout. The rest of this file serves with_zlock(),
// whose lease only prevents conflicts that the store would detect anyway:
//
// - A *growing* lease starts shorter than `timeout`, and each renewal lengthens it.
// - A lease is *unexposed* until application code can see it or its fencing token, for example
//   through a nested lock (LockSpec::exposes_lease).
// - A *provisional* lease is unexposed and started short. It may expire without being lost, and
//   must be extended before it is exposed.
#pragma once

#include <atomic>
#include <chrono>
#include <optional>

#include "../platform/clock.hpp"
#include "lock_spec.hpp"
#include "renewal_requests.hpp"

namespace memcachedlock::detail {

/// Returns by how much the remaining lease may fall short of the requested duration when an acquire
/// returns. A shortfall below this is not worth an extra request to extend the lease.
constexpr std::chrono::milliseconds max_lease_shortfall(std::chrono::milliseconds lease) {
  return lease / 100;
}

/// Stores a lease's durations and decides how long each renewal lasts. Once a key is held, use this
/// class instead of LockOptions::timeout, which nested locks and extensions can exceed. It sends no
/// requests.
///
/// Its length() never decreases, and its three flags are only ever cleared:
/// use_full_length() clears is_growing(), and expose() clears is_unexposed() and is_provisional().
///
///     lease                                    initial flags
///     with_zlock() by default                  growing, unexposed, provisional
///     with_zlock() with a short `timeout`      unexposed
///     ZLockOptions::first_lease has been set   growing
///     any other                                none
///
/// Thread safe. A provisional lease always belongs to a fail-open lock without LockOptions::renew.
/// Apart from that, any flags can be combined with any options.
class RenewalPolicy {
 public:
  /// Keeps a reference to `spec`.
  RenewalPolicy(const LockSpec& spec, std::chrono::milliseconds granted_length, bool is_unverified);

  /// Returns whether renewals still request less than the full length().
  [[nodiscard]] bool is_growing() const noexcept { return (flags_.load() & growing) != 0; }
  [[nodiscard]] bool is_unexposed() const noexcept { return (flags_.load() & unexposed) != 0; }
  [[nodiscard]] bool is_provisional() const noexcept { return (flags_.load() & provisional) != 0; }
  [[nodiscard]] bool is_provisional_and_growing() const noexcept {
    return flags_.load() == all_flags;
  }
  /// Returns whether the next holder may reuse this lease's entry.
  [[nodiscard]] bool is_entry_reusable() const;
  [[nodiscard]] bool began_unverified() const noexcept { return is_unverified_; }
  /// Returns whether the lease may still lack a fencing token, which a renewal provides.
  [[nodiscard]] bool may_lack_token() const noexcept { return is_unverified_ && is_unexposed(); }
  /// Returns the time until which an expired lease can still be renewed: limit() for a provisional
  /// lease, and a time in the past otherwise. Such a late renewal is safe because no application
  /// code relies on a provisional lease, and finding the entry still in memcached proves that no
  /// other client has held the key.
  [[nodiscard]] Clock::time_point late_renewal_deadline() const noexcept {
    // Read the limit before the flag. Otherwise another thread could call expose() and add a
    // request in between, and the new limit would be applied to a lease that is no longer
    // provisional.
    const Clock::time_point end = limit();
    return is_provisional() ? end : Clock::time_point{};
  }
  /// Returns whether the lease must be extended before the nested lock `inner` reenters it.
  /// `remaining` is the remaining lease time.
  [[nodiscard]] bool is_too_short_for(const LockSpec& inner,
                                      std::chrono::milliseconds remaining) const noexcept;
  /// Makes all later renewals request the full length().
  void use_full_length() noexcept;
  /// Records that application code may now see the lease and rely on it. REQUIRES: if
  /// is_provisional(), the lease has been extended successfully since use_full_length() was called.
  void expose() noexcept;

  /// Returns when the lease was acquired.
  [[nodiscard]] Clock::time_point since() const noexcept { return acquired_at_; }
  /// Returns the longest LockOptions::timeout of the objects that have acquired, extended or
  /// resumed the lease.
  [[nodiscard]] std::chrono::milliseconds length() const noexcept { return full_length_.load(); }
  void lengthen(std::chrono::milliseconds length) noexcept;
  /// Returns the duration for which the lease was last granted or renewed. This can be less than
  /// length() for a growing lease, for a grant that is not yet confirmed, and near the end of
  /// `max_hold`.
  /// For a MajorityLease it never changes, because each replica has its own policy.
  [[nodiscard]] std::chrono::milliseconds current_length() const noexcept {
    return current_length_.load();
  }
  void note_renewal(std::chrono::milliseconds length) noexcept { current_length_.store(length); }
  /// Returns the duration that a renewal should request now.
  [[nodiscard]] std::chrono::milliseconds next_length() const;

  /// Returns the requests of the holds with LockOptions::renew. Add one only if !is_provisional().
  [[nodiscard]] RenewalRequests& requests() noexcept { return requests_; }
  [[nodiscard]] const RenewalRequests& requests() const noexcept { return requests_; }
  /// Returns the request of the hold that acquired the lease, which the constructor has added.
  [[nodiscard]] std::optional<RenewalRequest> first_request() const noexcept {
    if (!spec_.options.renew) return std::nullopt;
    return RenewalRequest{acquired_at_, spec_.options.max_hold};
  }
  /// Returns whether an active hold has LockOptions::renew.
  [[nodiscard]] bool has_auto_renewal() const noexcept { return !requests_.is_empty(); }
  /// Returns whether the lease needs background renewals, either because the application requested
  /// them or because it started short and must grow to its full length().
  [[nodiscard]] bool needs_renewals() const noexcept {
    return has_auto_renewal() || spec_.has_growing_lease();
  }
  /// Returns the time beyond which the lease is not renewed. This is the end of
  /// LockOptions::max_hold or, for a lease that is renewed only in order to grow, the end of its
  /// length(). Without that second limit, a hung function would keep its key forever.
  [[nodiscard]] Clock::time_point limit() const noexcept;
  /// Recomputes limit() as if the lease and all its holds had been acquired now.
  void restart_renewal_limit() noexcept;

 private:
  static constexpr unsigned growing = 1;
  static constexpr unsigned unexposed = 2;
  static constexpr unsigned provisional = 4;
  static constexpr unsigned all_flags = growing | unexposed | provisional;

  [[nodiscard]] static unsigned initial_flags(const LockSpec& spec);

  const LockSpec& spec_;
  const bool is_unverified_;
  const Clock::time_point acquired_at_ = Clock::now();
  // The flags share one atomic, so that a single load sees a consistent combination. Accesses must
  // be sequentially consistent, because give_up_if_unexposed() relies on their order when it
  // releases a lease that no application code has seen.
  std::atomic<unsigned> flags_;
  std::atomic<std::chrono::milliseconds> full_length_;
  std::atomic<std::chrono::milliseconds> current_length_;
  std::atomic<Clock::time_point> growth_limit_;  // Applies while there are no requests.
  RenewalRequests requests_{full_length_};
};

}  // namespace memcachedlock::detail
