// Decides which entries of a record have expired (PROTOCOL.md, "Remove" and "Rules of the queue").
//
// A holder is removed only after it has stopped relying on its lease, even if it is merely stalled.
// Either its END has passed by the server's clock, or this process has seen its COUNT unchanged for
// the entry's lease duration. The holder counts the same lease from before its write was sent, so
// its own deadline comes first. The removal (`!`) names the COUNT that was read, and therefore has
// no effect if a renewal overtakes it.
//
// A client that was already waiting during the last renewal thus gets a crashed holder's lock at
// most 300 ms plus 2% of the lease after it expires. END, which is normally up to 4.1 s later,
// decides for a client that came later, or if the holder had just lengthened its lease.
//
// A waiter that is granted the lock must confirm the grant by writing to its entry. Until then it
// is an unconfirmed holder, which expires at the end of the confirmation grace.
//
// Each crashed waiter would delay the queue by one confirmation grace, so all waiters that wrote
// nothing during that time are removed together. If this process has itself seen nothing for a
// second, for example because the server stalled, observe_entries() restarts the waiters' timers.
#pragma once

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string_view>
#include <vector>

#include "../platform/clock.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

/// What an acquire has observed, apart from the record itself.
struct ExpiryInputs {
  std::string_view acquisition_id;  ///< the id of the acquire's own entry
  /// For each entry, a time after the response that first showed it in its current state.
  std::span<const Clock::time_point> unchanged_since;
  Clock::time_point now;
  std::int64_t estimated_server_time = 0;
  /// The server's time, if it was read after the record.
  std::optional<std::int64_t> server_time = {};
  /// This process has released the first entry, but the removal has failed or not arrived yet.
  bool is_first_entry_released = false;
  /// Leaves an entry that is past its END to the waiters ahead for a while, so that not all waiters
  /// write at once.
  bool defers_to_earlier_waiters = false;
  /// ExpiryDecision::deferring_since of the previous decision.
  std::optional<Clock::time_point> deferring_since = {};
};

enum class ExpiryReason { none, released, not_confirmed, not_renewed, past_end };

struct ExpiryDecision {
  /// The indexes of the entries to remove now. A holder whose lease may still be valid is never
  /// among them.
  std::vector<std::size_t> removals;
  ExpiryReason reason = ExpiryReason::none;  ///< why the first of `removals` has expired
  /// The indexes of the waiters that wrote nothing while a new holder failed to confirm its grant.
  /// They are presumed dead, but only a `cas` may remove them.
  std::vector<std::size_t> inactive_waiters;
  /// The latest time for the next poll, so that an expiry is noticed promptly.
  Clock::time_point latest_poll_time = Clock::time_point::max();
  /// How long the acquire may go without writing to its entry before it counts as an inactive
  /// waiter.
  std::chrono::milliseconds max_time_without_write = std::chrono::milliseconds::max();
  /// When the acquire first saw an entry that is past its END.
  std::optional<Clock::time_point> deferring_since;
  /// The caller must decide again with ExpiryInputs::server_time.
  bool needs_server_time = false;
};

[[nodiscard]] ExpiryDecision decide_expiry(const Record& record, const ExpiryInputs& inputs);

}  // namespace memcachedlock::detail
