// Collects the locks of all servers, and applies a request to many of them.
#pragma once

#include <cstddef>
#include <functional>
#include <optional>
#include <vector>

#include "cli/exit_status.hpp"
#include "cli/options.hpp"
#include "memcachedlock/inspect.hpp"

namespace memcachedlock::cli {

constexpr milliseconds default_listing_time_limit{60'000};

struct Listing {
  std::vector<LockStatus> locks;
  /// The status of the worst error that was reported, in which case locks may be missing.
  int exit_status = status::success;
};

/// Calls `action`. If it throws, reports the error and raises the listing's exit status.
void report_errors_in(Listing& listing, const std::function<void()>& action);

/// Like list_locks(), but finish_listings() waits for it.
std::vector<LockStatus> list_server(const MemcachedClient& client, const ServerAddress& server,
                                    milliseconds time_limit);

/// Waits up to a second for the listings in flight, and blocks later ones forever. Call this before
/// an early exit, because memcached 1.6.19 to 1.6.25 crashes if the client of a listing disconnects
/// just before its end.
void finish_listings();

/// Returns the locks in `scope`, or in all scopes if it is empty. If a server cannot be listed,
/// reports the error instead of throwing, because the locks of the others are still of use. A
/// signal terminates the process only after finish_listings().
Listing list_all_servers(const MemcachedClient& client, const std::string& scope,
                         milliseconds time_limit);

/// Like inspect(), for a lock from a listing. Returns nullopt if the lock is free.
std::optional<LockStatus> inspect_again(const MemcachedClient& client, const LockStatus& listed);

/// Calls `request` with each index below `count`, and then rethrows the first error. The calls run
/// concurrently, so that the timeouts at a hung server do not add up.
void for_each_index(std::size_t count, const std::function<void(std::size_t)>& request);

/// Calls for_each_index() for the listing's locks, and reports an error with report_errors_in().
void for_each_lock(Listing& listing, const std::function<void(std::size_t)>& request);

}  // namespace memcachedlock::cli
