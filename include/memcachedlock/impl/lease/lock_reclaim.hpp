// Reclaims held locks after their server was restarted or flushed. During a short grace period (the
// restart pause), no new lock is granted, so earlier holders can write their entries to memcached
// again (PROTOCOL.md, "Rules of restarts").
#pragma once

#include <chrono>
#include <optional>
#include <span>

#include "../entry/held_entry.hpp"
#include "../server/server.hpp"
#include "../wire/record.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock::detail {

/// Reclaims one holder's lock after a restart or flush, keeping its fencing token and the remainder
/// of its lease. This succeeds only if the server has granted no lock since the restart or flush,
/// and only if the response that proves this arrives before the lease expires.
///
/// The caller must hold the entry's mutex while using this object.
class LockReclaim {
 public:
  /// The maximum number of entries per request. Each request also reads one more item (`^granted`),
  /// which shows whether the server has granted any lock since the restart or flush.
  static constexpr std::size_t max_batch_size = max_locks_per_request - 1;

  explicit LockReclaim(HeldEntry& entry) : held_entry_(&entry) {}

  /// Reclaims up to `max_batch_size` locks at one server, usually in two round trips. Throws
  /// Unavailable, ServerError.
  static void run(std::span<LockReclaim> reclaims, std::chrono::milliseconds timeout);

  enum class Outcome {
    unknown,    ///< Every attempt conflicted with another writer, or run() threw.
    reclaimed,  ///< The entry holds the lock again.
    lost
  };
  [[nodiscard]] Outcome outcome() const noexcept { return outcome_; }

 private:
  enum class Step {
    read,
    create_record,
    replace_record,
    append_entry,
    extend_item_expiry,
    write_token
  };

  [[nodiscard]] RecordWrite next_request();
  void handle_response(const Snapshot& snapshot, bool has_server_granted_lock);
  void handle_own_entry(Record record, const Snapshot& snapshot, bool has_server_granted_lock);
  /// Chooses how to write the entry, given the state of the item in `snapshot`.
  void choose_write_step(const std::optional<Record>& record, const Snapshot& snapshot);
  void back_off_for_blocking_entry();
  void complete_reclaim();
  [[nodiscard]] Entry entry_to_write() const;
  [[nodiscard]] std::chrono::milliseconds time_left() const;

  HeldEntry* held_entry_;
  Step step_ = Step::read;
  // Identifies the server's most recent restart or flush, as of the last response.
  CacheGeneration cache_generation_;
  // The delay before the next request. It is zero until another client's entry blocks the reclaim.
  std::chrono::milliseconds backoff_{0};
  Cas replaced_record_cas_;
  Record sent_record_;
  Outcome outcome_ = Outcome::unknown;
};

/// Like HeldEntry::release(), for a lease that is still valid. If the server has lost the lock in a
/// restart or flush, reclaims the lock before releasing it, because only a successful reclaim
/// proves that no other client has held it in the meantime.
Release release_after_reclaim(HeldEntry& held_entry, bool is_exposed)
    MCL_REQUIRES(held_entry.mutex);

}  // namespace memcachedlock::detail
