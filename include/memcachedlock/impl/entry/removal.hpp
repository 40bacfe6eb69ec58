// Sends the requests that remove the entry of a holder or waiter from a lock's record.
#pragma once

#include <optional>
#include <span>
#include <string>

#include "../rules/entry_removal.hpp"
#include "../server/server.hpp"
#include "../spec/lifetimes.hpp"
#include "../wire/record.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock::detail {

/// Removes the entry `acquisition_id` from the lock's record, as EntryRemoval describes. `record`
/// and `cas` are the caller's last view of the item, and may be stale. Also removes those of
/// `finished_ids` that the record still shows after an appended removal.
Release remove_entry(Server& server, const Key& key, const std::string& acquisition_id,
                     const Record& record, Cas cas, RemoveBy method = RemoveBy::deletion_first,
                     const CacheGeneration& cache_generation = {},
                     std::span<const std::string> finished_ids = {});

/// Removes another process's entry, unless that entry was renewed since the caller saw it with this
/// `count`. Returns true if the record exists and no longer contains the entry.
bool remove_foreign_entry(Server& server, const Key& key, const std::string& acquisition_id,
                          std::uint64_t count);

/// Removes the entry `acquisition_id`, given a `snapshot` of the record that was just read. Returns
/// nothing if the entry is not in that record.
std::optional<Release> remove_entry(Server& server, const Key& key,
                                    const std::string& acquisition_id, const Snapshot& snapshot);

/// Returns the log operations that remove the entry. A holder also publishes the lock's typical
/// hold time, from which waiters derive their polling intervals.
[[nodiscard]] std::string release_log_ops(const Key& key, const Record& record,
                                          const std::string& acquisition_id);

/// Notifies the waiters that hold the lock now that an entry has left, and updates the key's
/// statistics. `before` and `after` are the record with and without the entry, and `snapshot` is
/// the response that showed `after`.
void announce_removal(Server& server, const Key& key, const std::string& acquisition_id,
                      const Record& before, const Record& after, const Snapshot& snapshot);

/// Cleans up after an entry was removed: deletes the item if it has no entries, or compacts the log
/// if it is long. Has no effect if another client writes first.
void clean_up_record(Server& server, const Key& key, Record record, const Cas& cas);
/// Returns the write that clean_up_record() would send, which points to `key` and `record`.
[[nodiscard]] std::optional<RecordWrite> clean_up_request(const Key& key, Record& record,
                                                          const Cas& cas);

}  // namespace memcachedlock::detail
