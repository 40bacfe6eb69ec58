// Removes the entry of a holder or waiter from a lock's record.
#pragma once

#include <optional>
#include <span>
#include <string>

#include "../server/server.hpp"
#include "../spec/lifetimes.hpp"
#include "../wire/record.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock::detail {

/// The maximum number of attempts for an operation that must be retried when another client changes
/// the record first.
constexpr int max_tries = 64;
/// The maximum number of attempts for an acquire or a release. It is higher than `max_tries`
/// because a client can lose many races in a row on a hot key.
constexpr int max_acquire_or_release_tries = 1'000;

/// Which request a removal tries first.
enum class RemoveBy {
  deletion_first,  ///< deletes the item if it had no other entry when the caller last read it
  /// Appends a removal operation, because the caller's CAS id is probably stale. Assumes that the
  /// entry was not broken or evicted.
  append,
  /// Like `append`, but our successor may have removed the entry after a direct handoff.
  append_after_handoff,
  read_and_append  ///< like `append`, but a preceding read checks that the entry is still there
};

/// Removes the entry `acquisition_id` from the lock's record. If no other entry is left, the item
/// is deleted. Otherwise the lock may pass to the next waiter. `record` and `cas` are the caller's
/// last view of the item, and may be stale.
///
/// Sometimes the entry is gone, but the response does not show whether our own request removed it.
/// The outcome is then `released`, unless the server was restarted or flushed since
/// `cache_generation` was recorded, in which case it is `lost`. In best-effort mode, it is
/// `released` if this call has read a record that still contained the entry, or with
/// RemoveBy::append.
///
/// Also removes those of `finished_ids` that the record still shows after an appended removal.
Release remove_entry(Server& server, const Key& key, const std::string& acquisition_id,
                     Record& record, Cas cas, RemoveBy method = RemoveBy::deletion_first,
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

/// What the response to an appended removal shows. The state is `unknown` if the entry is gone, but
/// nothing proves whether that append removed it.
struct RemovalResult {
  enum class State { still_present, removed, was_already_gone, unknown } state;
  std::optional<Record> vacated_record = {};  ///< for clean_up_record()
};

/// If the entry is still present, updates the caller's `record` and `cas`. Otherwise notifies the
/// waiters that now hold the lock, and updates the key's statistics.
RemovalResult handle_removal(Server& server, const Key& key, const std::string& acquisition_id,
                             const Snapshot& snapshot, Record& record, Cas& cas);

/// Cleans up after an entry was removed: deletes the item if it has no entries, or compacts the log
/// if it is long. Has no effect if another client writes first.
void clean_up_record(Server& server, const Key& key, Record record, const Cas& cas);
/// Returns the write that clean_up_record() would send, which points to `key` and `record`.
[[nodiscard]] std::optional<RecordWrite> clean_up_request(const Key& key, Record& record,
                                                          const Cas& cas);

}  // namespace memcachedlock::detail
