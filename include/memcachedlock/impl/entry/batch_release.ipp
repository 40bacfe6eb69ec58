#include "batch_release.hpp"

#include <utility>
#include <vector>

#include "lock_item.hpp"
#include "removal.hpp"

namespace memcachedlock::detail {

namespace {

bool may_delete_record(const HeldEntry& entry) MCL_REQUIRES(entry.mutex) {
  return entry.is_only_entry() && !entry.was_notified_of_waiter;
}

Server::Write begin_batched_request(const BatchedRelease& release) {
  const HeldEntry& entry = *release.entry;
  entry.mutex.assert_held();
  const Key& key = entry.lock->key;
  if (release.reads_first) return {.key = &key};

  entry.lock.server().notifier().wake_successors(entry.record, entry.acquisition_id);
  return {.key = &key,
          .command = may_delete_record(entry) ? Server::Command::remove_or_append
                                              : Server::Command::append,
          .log_ops = release_log_ops(key, entry.record, entry.acquisition_id),
          .cas = entry.cas};
}

/// Updates the entry's cached record, and returns whether the entry needs another request.
bool finish_batched_request(BatchedRelease& release, const Snapshot& snapshot) {
  HeldEntry& entry = *release.entry;
  entry.mutex.assert_held();
  if (entry.cache_generation.may_have_ended_before(snapshot)) return false;

  const bool was_removal_sent = !std::exchange(release.reads_first, false);
  // If a deletion has succeeded, the append behind it may have reached the next holder's record.
  const bool was_only_appended = !may_delete_record(entry);
  bool was_lost = !was_removal_sent || snapshot.lock;  // An unreadable item is not ours.
  if (auto record = parse_record(snapshot.lock, entry.acquisition_id)) {
    entry.record = *std::move(record);
    entry.cas = snapshot.lock->cas;
    if (entry.record.includes(entry.acquisition_id)) return true;

    entry.lock->stats.note_record_size(entry.record);
    entry.lock.server().notifier().notify_holders(entry.record, snapshot);
    was_lost =
        !was_removal_sent || (was_only_appended && entry.record.was_present_at_release == false &&
                              !snapshot.is_write_in_doubt);
  }
  release.outcome = was_lost ? Release::lost : Release::released;
  return false;
}

}  // namespace

void release_together(std::span<BatchedRelease> releases) {
  Server& server = releases.front().entry->lock.server();
  std::vector<BatchedRelease*> pending;
  for (BatchedRelease& release : releases) {
    if (!release.entry->is_reclaiming.load()) pending.push_back(&release);
  }

  for (int round_trip = 0; round_trip < 2 && !pending.empty(); ++round_trip) {
    const std::vector<BatchedRelease*> batch = std::exchange(pending, {});
    std::vector<Server::Write> requests;
    requests.reserve(batch.size());
    for (const BatchedRelease* const release : batch)
      requests.push_back(begin_batched_request(*release));

    const std::vector<Snapshot> snapshots = server.write_and_read_all(requests);
    for (std::size_t i = 0; i < batch.size(); ++i) {
      if (finish_batched_request(*batch[i], snapshots[i])) pending.push_back(batch[i]);
    }
  }

  // Compact the records last, because each compaction takes a round trip of its own.
  for (const BatchedRelease& release : releases) {
    const HeldEntry& entry = *release.entry;
    entry.mutex.assert_held();
    if (!entry.record.includes(entry.acquisition_id))
      clean_up_record(server, entry.lock->key, entry.record, entry.cas);
  }
}

}  // namespace memcachedlock::detail
