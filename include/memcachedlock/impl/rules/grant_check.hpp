// Decides whether an acquire whose entry holds the lock may start its work, and with which fencing
// token (PROTOCOL.md, "Rules of leases" and "Rules of fencing tokens").
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdint>

#include "../platform/clock.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "restart_state.hpp"

namespace memcachedlock::detail {

/// Returns how long before its expiry a lease is reported as lost. The margin gives the holder time
/// to stop its work before another client can acquire the lock.
[[nodiscard]] constexpr std::chrono::milliseconds lease_loss_margin(
    std::chrono::milliseconds lease) {
  return std::min(lease / 8, std::chrono::milliseconds(500));
}

/// A lease by the holder's own clock.
struct LeaseTerm {
  /// A time before the server granted the lock: when the last write to the entry was sent
  /// (LastWrite), or for a short lease the last poll that showed the entry waiting (LastPoll).
  Clock::time_point started{};
  std::chrono::milliseconds length{0};

  [[nodiscard]] Clock::time_point end() const noexcept { return started + length; }
  /// Whether a holder would immediately report the lease as lost.
  [[nodiscard]] bool is_nearly_expired(Clock::time_point now) const noexcept {
    return now >= end() - lease_loss_margin(length);
  }
};

struct GrantFacts {
  /// The decision on the server metadata that was read together with the record.
  const Admission& admission;
  std::uint64_t record_incarnation = 0;  ///< the run of memcached that returned the record
  LeaseTerm lease = {};
  bool was_restarted_before_marker = false;
};

/// Whether the acquire gets as far as the marker `^granted`. It must store that marker before its
/// work begins, so that holders from before a restart know that it is too late to reclaim.
[[nodiscard]] bool may_mark_grant(const GrantFacts& facts);

/// The acquire removes its entry after every verdict but `hold`.
enum class GrantVerdict { hold, wait_for_guard, start_over };

/// `now` must be read after the acquire's last request.
[[nodiscard]] GrantVerdict judge_grant(const GrantFacts& facts, Clock::time_point now);

/// Where the fencing token of a grant can come from.
struct TokenSources {
  std::uint64_t fencing_epoch = 0;   ///< 0 in best-effort mode, which has no tokens
  std::uint64_t cas_id = 0;          ///< of the record that showed the grant
  FencingToken of_named_owner = {};  ///< what the owner's other members use, if any
  bool is_unverified = false;        ///< No response of memcached has shown the grant.
};

/// The token is the pair of the server's fencing epoch and the record's CAS id. CAS ids start over
/// after a restart, but the epoch is then higher, so tokens stay monotonic. The sequence of an
/// unverified grant is 0 until its first renewal.
[[nodiscard]] FencingToken choose_fencing_token(const TokenSources& sources);

}  // namespace memcachedlock::detail
