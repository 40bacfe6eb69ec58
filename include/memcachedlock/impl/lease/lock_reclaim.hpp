// Restores the entries of lock holders after their server was restarted or flushed. This is
// grace-period reclaim: new grants are delayed for the restart pause, during which the previous
// holders reclaim their locks (PROTOCOL.md, "Lock reclaim").
#pragma once

#include <chrono>
#include <optional>
#include <span>

#include "../entry/held_entry.hpp"
#include "../server/server.hpp"
#include "../wire/record.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock::detail {

/// Reclaims one entry, keeping its fencing token and the remainder of its lease. The reclaim counts
/// only if the server has granted no lock since the restart or flush, and only if the response that
/// proves this arrives before the lease expires.
///
/// The caller must hold the entry's mutex while using this object.
class LockReclaim {
 public:
  /// The maximum number of entries per request. One place is left for reading the `^granted`
  /// marker.
  static constexpr std::size_t max_batch_size = Server::max_locks - 1;

  explicit LockReclaim(HeldEntry& entry) : own_(&entry) {}

  /// Reclaims up to `max_batch_size` entries at one server, usually in two round trips. Throws
  /// Unavailable, ServerError.
  static void run(std::span<LockReclaim> reclaims, std::chrono::milliseconds limit);

  enum class Outcome {
    unknown,    ///< Every attempt conflicted with another writer, or run() threw.
    reclaimed,  ///< The entry holds the lock again.
    lost
  };
  [[nodiscard]] Outcome outcome() const noexcept { return outcome_; }

 private:
  enum class Step { read, add, displace, join, prolong, write_token };

  [[nodiscard]] Server::Write next();
  void handle_response(const Snapshot& found, bool is_late);
  void handle_own_entry(Record record, const Snapshot& found, bool is_late);
  /// Chooses how to write the entry, given the state of the item in `found`.
  void choose_step(const std::optional<Record>& record, const Snapshot& found);
  void wait_for_newcomer();
  void complete_reclaim();
  [[nodiscard]] Entry entry_to_write() const;
  [[nodiscard]] std::chrono::milliseconds time_left() const;

  HeldEntry* own_;
  Step step_ = Step::read;
  // The cache generation seen in the last response.
  CacheGeneration cache_generation_;
  // The backoff before the next request. Nonzero once a new client's entry has been in the way.
  std::chrono::milliseconds backoff_{0};
  Cas displaced_cas_;
  Record sent_;
  Outcome outcome_ = Outcome::unknown;
};

/// Like HeldEntry::release(), for a lease that is still valid. If the server was restarted or
/// flushed and the lock has not been reclaimed yet, reclaims it first, because only that shows
/// whether the holder had the lock until now.
Release release_after_reclaim(HeldEntry& own) MCL_REQUIRES(own.mutex);

}  // namespace memcachedlock::detail
