#include "set_release.hpp"

#include <algorithm>
#include <vector>

#include "../base/failure.hpp"
#include "../base/parallel.hpp"
#include "../base/text.hpp"
#include "../waiting/local_queue.hpp"

namespace memcachedlock::detail {

namespace {

/// Who else wants a key, as far as its holder knows.
enum class Demand { none, recent, other_client, local_thread };

struct KeyRelease {
  ReleaseCall* call;
  BatchedRelease batched;
  Demand demand;
  bool needs_response;

  [[nodiscard]] bool is_contended() const { return demand > Demand::recent; }
};

Demand demand_for(HeldEntry& entry) MCL_REQUIRES(entry.mutex) {
  if (LocalQueue::has(*entry.lock)) return Demand::local_thread;
  return !entry.is_only_entry() || entry.has_waiter() ? Demand::other_client : Demand::none;
}

KeyRelease plan_release(ReleaseCall& call, Await await) {
  HeldEntry& entry = call.replica->entries().first().held_entry;
  const MutexLock lock(entry.mutex);
  const bool is_unlock = await == Await::if_contended;
  if (is_unlock && entry.can_release_without_waiting()) {
    const bool was_just_used_by_others =
        entry.lock->stats.is_item_known_as_lock_record(entry.lock.item_hash());
    return {.call = &call,
            .batched = {.entry = &entry, .reads_first = false},
            .demand = was_just_used_by_others ? Demand::recent : Demand::none,
            .needs_response = false};
  }

  // An append shows whether the entry had lasted, unless the record is gone.
  const bool expects_others = !entry.is_only_entry() || (is_unlock && entry.has_waiter());
  const bool must_detect_loss = !call.replica->renewal_policy().is_unexposed() &&
                                entry.needs_check_before_append(Clock::now());
  const bool reads_first =
      !expects_others || must_detect_loss || entry.has_provisional_lease_expired();
  return {.call = &call,
          .batched = {&entry, reads_first},
          .demand = demand_for(entry),
          .needs_response = true};
}

/// A batch waits for its response and delays handoffs, so a small set uses one only if several
/// keys are in demand. Recent demand counts, because a new waiter's datagram may still be in
/// flight, but it does not outweigh a handoff.
bool needs_batch(std::span<const KeyRelease> keys, const Server& server) {
  const bool may_hand_off = std::ranges::count(keys, Demand::local_thread, &KeyRelease::demand) > 0;
  const auto is_in_demand = [&](const KeyRelease& key) {
    return may_hand_off ? key.is_contended() : key.demand != Demand::none;
  };
  return (keys.size() > Server::max_locks_per_request && server.allows_large_batches()) ||
         std::ranges::count_if(keys, is_in_demand) > 1;
}

void release_in_one_batch(std::span<KeyRelease> keys) {
  std::vector<HeldEntry*> entries;
  std::vector<BatchedRelease> releases;
  for (const KeyRelease& key : keys) entries.push_back(releases.emplace_back(key.batched).entry);
  try {
    const LockedEntries locked(entries);
    release_together(releases);
  } catch (const std::exception& error) {
    for (std::size_t index = 0; index < keys.size(); ++index) {
      // A contended key that was only read may be on a healthy node, so it is released
      // individually.
      const KeyRelease& key = keys[index];
      if (is_instance_of<NodeUnavailable>(error) && key.is_contended() &&
          releases[index].reads_first)
        continue;
      key.call->outcome = Release::unavailable;
      key.call->error = text_or_out_of_memory(
          [&] { return message_for(key.call->replica->spec().key.text(), error); });
    }
  }
  for (std::size_t index = 0; index < keys.size(); ++index) {
    if (releases[index].outcome) keys[index].call->outcome = releases[index].outcome;
  }
}

}  // namespace

void release_set(std::span<ReleaseCall> calls, Await await) noexcept try {
  std::vector<KeyRelease> keys;
  for (ReleaseCall& call : calls) {
    if (!call.outcome && call.was_held && call.replica->entries().has_only_first_entry())
      keys.push_back(plan_release(call, await));
  }
  const auto release_individually = [&](const auto& is_chosen) {
    for (const KeyRelease& key : keys) {
      if (is_chosen(key)) key.call->replica->remove_or_hand_off(*key.call, await);
    }
    std::erase_if(keys, is_chosen);
  };

  // One key on a failed node behind a proxy would fail the whole batch.
  Server& server = calls.front().replica->routed_lock().server();
  if (!needs_batch(keys, server) || server.node_failures().is_any_recent()) {
    // While all connections are in use, every removal waits for its response.
    if (!server.is_busy())
      release_individually([](const KeyRelease& key) { return !key.needs_response; });
    release_individually([](const KeyRelease& key) { return key.is_contended(); });
    // Two deletions take no more round trips than a batch that reads first.
    if (keys.size() <= 2) return;
  }

  // A handoff is faster than reading and releasing the key for a local thread to acquire it again.
  std::erase_if(keys, [](const KeyRelease& key) {
    return key.demand == Demand::local_thread && key.batched.reads_first;
  });

  // ThreadSanitizer aborts if a thread holds 64 mutexes.
  const auto key_of = [](const KeyRelease& key) -> const Key& {
    return key.batched.entry->lock->key;
  };
  for_each_chunk(
      keys,
      has_thread_sanitizer() ? Server::max_locks_per_request : server.batch_size(keys, key_of),
      release_in_one_batch);
} catch (const std::bad_alloc&) {  // An individual release works without memory.
}

}  // namespace memcachedlock::detail
