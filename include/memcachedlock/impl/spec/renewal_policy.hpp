// The term of a lease: how long each renewal lasts, and when renewals end (PROTOCOL.md, "Rules of
// growing leases").
#pragma once

#include <atomic>
#include <chrono>

#include "../platform/clock.hpp"
#include "lock_spec.hpp"

namespace memcachedlock::detail {

/// Returns how much of its lease a strict lock may lack when it begins. Less is not worth a
/// request.
constexpr std::chrono::milliseconds lease_tolerance(std::chrono::milliseconds lease) {
  return lease / 100;
}

/// Decides how long a lease should last. It makes no request, and does not know what memcached has
/// granted. Its length() never decreases, and its three flags are only ever cleared:
/// use_full_length() clears is_growing(), and expose() clears is_unexposed() and is_provisional().
///
///     lease                                    initial flags
///     with_zlock() by default                  growing, unseen, hidden
///     with_zlock() with a short `timeout`      unseen
///     ZLockOptions::first_lease has been set   growing
///     any other                                none
///
/// Thread safe. A hidden lease is soft, and is not is_renewed(). All other combinations are legal.
class RenewalPolicy {
 public:
  /// Keeps a reference to `spec`.
  explicit RenewalPolicy(const LockSpec& spec);

  /// Returns whether renewals still ask for less than the whole length().
  [[nodiscard]] bool is_growing() const noexcept { return (flags_.load() & growing) != 0; }
  /// Returns whether no code has seen the lease or its token.
  [[nodiscard]] bool is_unexposed() const noexcept { return (flags_.load() & unexposed) != 0; }
  /// Returns whether the lease is unseen and began shorter than its length().
  [[nodiscard]] bool is_provisional() const noexcept { return (flags_.load() & provisional) != 0; }
  [[nodiscard]] bool is_provisional_and_growing() const noexcept {
    return flags_.load() == all_flags;
  }
  /// Returns whether the next call may go on with this lease's entry, and so with its token.
  [[nodiscard]] bool is_reusable() const;
  /// Returns until when the lease goes on although its entry has lapsed: limit() while it is
  /// hidden, else a time in the past. No code relies on a hidden lease, and an entry that is still
  /// in the record shows that no other client has had the key.
  [[nodiscard]] Clock::time_point resumable_until() const noexcept {
    const Clock::time_point end = limit();  // first, because renew_for() may follow expose()
    return is_provisional() ? end : Clock::time_point{};
  }
  /// Returns whether the lease must be extended before `inner` enters it. `left` is what is left of
  /// it.
  [[nodiscard]] bool is_too_short_for(const LockSpec& inner,
                                      std::chrono::milliseconds left) const noexcept;
  /// Lets all later renewals ask for the whole length().
  void use_full_length() noexcept;
  /// Lets code rely on the lease. REQUIRES: if it is hidden, an extension has succeeded since
  /// use_full_length().
  void expose() noexcept;

  /// Returns when the lease was acquired.
  [[nodiscard]] Clock::time_point since() const noexcept { return since_; }
  /// Returns the longest LockOptions::timeout of the objects that have acquired, extended or
  /// resumed the lease.
  [[nodiscard]] std::chrono::milliseconds length() const noexcept { return length_.load(); }
  void lengthen(std::chrono::milliseconds length) noexcept;
  /// Returns the lease that a renewal asks for now. `last` is the one that was last granted.
  [[nodiscard]] std::chrono::milliseconds next_length(std::chrono::milliseconds last) const;

  /// Returns whether the program has asked for LockOptions::renew.
  [[nodiscard]] bool is_renewed() const noexcept { return is_renewed_.load(); }
  /// Returns whether the background renews the lease, if only to let it reach its length().
  [[nodiscard]] bool needs_renewals() const noexcept { return is_renewed() || spec_.grows(); }
  /// Returns the time beyond which the lease is not renewed. That is the end of
  /// LockOptions::max_hold, or the end of the length() of a lease that only grows.
  [[nodiscard]] Clock::time_point limit() const noexcept { return limit_.load(); }
  /// Counts limit() from now.
  void restart_limit() noexcept { limit_.store(limit_from_now()); }
  /// Switches the renewal on for an inner level. The `max_hold` of the first such level counts.
  /// REQUIRES: the lease is not hidden.
  void renew_for(std::chrono::milliseconds max_hold) noexcept;
  /// Switches the renewal on for a replica, whose majority has the limit.
  void renew_until(Clock::time_point limit) noexcept;

 private:
  static constexpr unsigned growing = 1;
  static constexpr unsigned unexposed = 2;
  static constexpr unsigned provisional = 4;
  static constexpr unsigned all_flags = growing | unexposed | provisional;

  [[nodiscard]] static unsigned initial_flags(const LockSpec& spec);
  [[nodiscard]] Clock::time_point limit_from_now() const;

  const LockSpec& spec_;
  const Clock::time_point since_ = Clock::now();
  // The flags share one atomic, so that a single load sees a consistent combination. Accesses must
  // be sequentially consistent, because give_up_if_unexposed() relies on their order.
  std::atomic<unsigned> flags_;
  std::atomic<std::chrono::milliseconds> length_;
  std::atomic<bool> is_renewed_;                     // never becomes false
  std::atomic<std::chrono::milliseconds> max_hold_;  // 0 unless `is_renewed_`
  std::atomic<Clock::time_point> limit_;
};

}  // namespace memcachedlock::detail
