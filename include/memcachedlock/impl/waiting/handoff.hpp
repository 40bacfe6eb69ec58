// The hand-over of a lock to the next waiter of the same process.
#pragma once

#include <chrono>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>

#include "../platform/clock.hpp"
#include "../server/server.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

/// How often, and since when, threads of this process have handed a lock over to each other.
struct Cohort {
  unsigned passes = 0;
  Clock::time_point since = Clock::now();
};

struct Granted;

/// What the receiver needs to hold the lock. The record names the receiver as holder already.
struct Handoff {
  Server* server = nullptr;  ///< where the record is
  std::string acquisition_id;
  Snapshot snapshot;
  std::optional<Record> record;        ///< what `snapshot` shows; nothing if that is no record
  Clock::time_point started{};         ///< before the record was written
  std::chrono::milliseconds lease{0};  ///< as it was written
  std::int64_t end = 0;                ///< END as it was written
  bool with_expiry = false;            ///< whether the item's expiry was written too
  Cohort cohort;
  /// The last holder's own entry, if nothing was written. Only the first two fields count then.
  std::shared_ptr<Granted> reused;
};

}  // namespace memcachedlock::detail
