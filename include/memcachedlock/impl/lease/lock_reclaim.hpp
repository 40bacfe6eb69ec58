// Writes the entries of holders again after their server has lost its memory.
#pragma once

#include <chrono>
#include <optional>
#include <span>

#include "../entry/held_entry.hpp"
#include "../server/server.hpp"
#include "../wire/record.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock::detail {

/// The return of one entry, with its fencing token and what remains of its lease. It counts only
/// if no lock was granted at the server before, and if that is known within the lease.
///
/// The caller holds the entry's mutex while it uses this object.
class LockReclaim {
 public:
  /// How many entries share a request, beside the memo of the first grant.
  static constexpr std::size_t most = Server::max_locks - 1;

  explicit LockReclaim(HeldEntry& entry) : own_(&entry) {}

  /// Brings up to `most` entries at one server back, in two round trips as a rule.
  /// Throws Unavailable, ServerError.
  static void run(std::span<LockReclaim> all, std::chrono::milliseconds limit);

  enum class Outcome {
    unknown,    ///< other clients wrote first each time, or run() has failed
    reclaimed,  ///< the entry holds the lock
    lost
  };
  [[nodiscard]] Outcome outcome() const noexcept { return outcome_; }

 private:
  enum class Step { read, add, displace, join, prolong, write_token };

  [[nodiscard]] Server::Write next();
  void handle_response(const Snapshot& found, bool is_late);
  void found_own(Record record, const Snapshot& found, bool is_late);
  /// Chooses how the entry is written into what `found` shows.
  void choose_step(const std::optional<Record>& record, const Snapshot& found);
  void wait_for_newcomer();
  void settle();
  [[nodiscard]] Entry entry_to_write() const;
  [[nodiscard]] std::chrono::milliseconds time_left() const;

  HeldEntry* own_;
  Step step_ = Step::read;
  CacheGeneration cache_generation_;    // of the last answer
  std::chrono::milliseconds pause_{0};  // before the next request, once a newcomer was in the way
  Cas displaced_;
  Record sent_;
  Outcome outcome_ = Outcome::unknown;
};

/// HeldEntry::release() for a lease that still runs. A holder that has not come back after a
/// loss of memory yet does so first, because only that shows whether the lock was its own until
/// now.
Release release_after_reclaim(HeldEntry& own) MCL_REQUIRES(own.mutex);

}  // namespace memcachedlock::detail
