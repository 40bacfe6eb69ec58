// The data that a holder passes to the next waiter of the same process when it hands a lock off
// directly, without releasing it. The record is the lock's value in memcached, with one entry per
// holder and waiter.
#pragma once

#include <chrono>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>

#include "../platform/clock.hpp"
#include "../rules/handoff_decision.hpp"
#include "../server/server.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

struct Granted;

/// The state that the receiving thread needs to hold the lock. Memcached already lists the receiver
/// as a holder.
struct Handoff {
  /// The server that stores the record.
  Server* server = nullptr;
  std::string acquisition_id;
  Snapshot snapshot;
  /// The parsed form of `snapshot`, or nullopt if it does not contain a valid record.
  std::optional<Record> record;
  /// A time just before the record was written, from which the lease is measured.
  Clock::time_point started{};
  /// The lease duration that was written.
  std::chrono::milliseconds lease{0};
  /// The expiry time that was written in the receiver's entry.
  std::int64_t end = 0;
  /// Whether the write also set the TTL of the memcached item.
  bool did_set_item_ttl = false;
  /// Whether the previous holder has checked the record for evictions.
  bool is_checked_for_evictions = false;
  Cohort cohort;
  /// Set if the receiving thread takes over the previous holder's entry in memcached unchanged,
  /// which saves a write. In that case, `server` and `acquisition_id` are the only other fields
  /// that are valid.
  std::shared_ptr<Granted> reused_grant;
};

}  // namespace memcachedlock::detail
