// Decides in which order, and in which requests, the keys of a set at one server are released.
#pragma once

#include <algorithm>
#include <cassert>
#include <cstddef>
#include <span>

#include "../wire/record_write.hpp"

namespace memcachedlock::detail {

/// What the holder knows about a key. The order matters: the release needs a response from
/// `needs_response` on (for example to report its outcome), and the last two are contended now.
enum class KeyUse { idle, recently_contended, needs_response, has_other_client, has_local_waiter };

/// The stages run in this order. `contended` and `left_to_caller` release their keys one by one.
/// If `without_response` cannot send its packets, plan_unsent_removals() plans its keys again.
enum class ReleaseStage { without_response, contended, batch, left_to_caller };

struct PlannedRelease {
  KeyUse use;
  bool reads_first = false;  ///< see BatchedRelease::reads_first
  ReleaseStage stage = ReleaseStage::batch;
  std::size_t index = 0;  ///< identifies the key to the caller

  [[nodiscard]] bool is_contended() const { return use >= KeyUse::has_other_client; }
};

struct ReleaseConditions {
  bool allows_large_batches = true;
  bool has_failed_node = false;  ///< One key on a failed node behind a proxy fails a whole batch.
  bool is_busy = false;  ///< While all connections are in use, every removal awaits its response.
};

/// A batch waits for its response and delays handoffs, so a small set uses one only if several
/// keys are in demand. Recent contention counts, because a new waiter's datagram may still be in
/// flight, but it does not outweigh a handoff.
inline bool prefers_batch(std::span<const PlannedRelease> keys, ReleaseConditions server) {
  if (server.has_failed_node) return false;
  if (server.allows_large_batches && keys.size() > max_locks_per_request) return true;
  const auto count = [&](KeyUse use) {
    return std::ranges::count(keys, use, &PlannedRelease::use);
  };
  const auto handoffs = count(KeyUse::has_local_waiter);
  const auto recent = handoffs > 0 ? 0 : count(KeyUse::recently_contended);
  return handoffs + count(KeyUse::has_other_client) + recent > 1;
}

/// Every key starts in the stage `batch`. Moves those that are better released individually.
inline void plan_release(std::span<PlannedRelease> keys, ReleaseConditions server) {
  using enum ReleaseStage;
  assert(std::ranges::all_of(keys, [](const PlannedRelease& key) { return key.stage == batch; }));
  if (prefers_batch(keys, server)) {
    // A handoff is faster than reading and releasing the key for a local thread to acquire it
    // again.
    for (PlannedRelease& key : keys)
      if (key.use == KeyUse::has_local_waiter && key.reads_first) key.stage = left_to_caller;
    return;
  }

  for (PlannedRelease& key : keys) {
    if (key.use < KeyUse::needs_response && !server.is_busy) key.stage = without_response;
    if (key.is_contended()) key.stage = contended;
  }
  // Two deletions take no more round trips than a batch that reads first.
  if (std::ranges::count(keys, batch, &PlannedRelease::stage) > 2) return;
  for (PlannedRelease& key : keys)
    if (key.stage == batch) key.stage = left_to_caller;
}

/// Moves the keys whose packet could not be sent to the batch, unless they are better released
/// individually. The usual cause is that the borrowed connection may not use their CAS ids, so each
/// key has to be read again. REQUIRES: `keys` has no key whose packet was sent.
inline void plan_unsent_removals(std::span<PlannedRelease> keys, ReleaseConditions server) {
  using enum ReleaseStage;
  if (server.has_failed_node) return;
  if (std::ranges::count(keys, without_response, &PlannedRelease::stage) < 2) return;
  for (PlannedRelease& key : keys) {
    if (key.stage != without_response) continue;
    key.stage = batch;
    key.reads_first = true;
  }
}

}  // namespace memcachedlock::detail
