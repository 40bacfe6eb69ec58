// Removes the entry of a holder or waiter from a lock's record.
#pragma once

#include <optional>
#include <string>

#include "../server/server.hpp"
#include "../spec/lifetimes.hpp"
#include "../wire/record.hpp"
#include "memcachedlock/release.hpp"

namespace memcachedlock::detail {

/// How often an operation is tried again because others change the record at the same time.
constexpr int max_tries = 64;
/// The limit for acquires and releases. It is higher, because other clients may be faster for a
/// while.
constexpr int max_contended_attempts = 1'000;

/// How a removal begins.
enum class RemoveBy {
  deletion_first,  ///< deletes the item if the caller's record has no other entry
  append           ///< appends `-ID` at once, because the caller's CAS id is probably stale
};

/// Removes the entry `acquisition_id` from the lock's record. If no other entry is left, deletes
/// the item. Otherwise the next in the queue holds the lock. `record` and `cas` are what the caller
/// has last seen; others may have written since.
///
/// The item may be gone after an unanswered request that may have deleted it. The outcome is then
/// `released` if the server is still in `cache_generation`.
Release remove_entry(Server& server, const Key& key, const std::string& acquisition_id,
                     Record& record, Cas cas, RemoveBy way = RemoveBy::deletion_first,
                     const CacheGeneration& cache_generation = {});

/// Removes the entry of another process, if it still has this COUNT. True if the record exists and
/// does not have the entry any more.
bool remove_foreign_entry(Server& server, const Key& key, const std::string& acquisition_id,
                          std::uint64_t count);

/// remove_entry() for a record that was just read. Returns nothing if the entry is not in it.
std::optional<Release> remove_entry(Server& server, const Key& key,
                                    const std::string& acquisition_id, const Snapshot& snapshot);

/// Tidies up after an entry has left: deletes an item without entries, and rewrites a long record.
/// Others may do so first.
void clean_up_record(Server& server, const Key& key, const Record& found, const Cas& cas);

}  // namespace memcachedlock::detail
