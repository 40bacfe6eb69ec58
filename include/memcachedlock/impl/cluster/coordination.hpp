// What a client coordinates with its servers in addition to the locks themselves: the server list,
// restarts and fencing epochs. The lock algorithm reaches all of that through this interface, which
// has one implementation for the default mode and one for best-effort mode. The algorithm also
// checks the mode directly where it differs in other ways (PROTOCOL.md, "Best-effort mode").
//
// The server metadata is an item on each server that stores the server list and the longest lease
// in use. The restart guard delays acquires after a restart or flush until the erased leases would
// have expired.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>

#include "../server/server.hpp"
#include "membership_tracker.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock::detail {

/// Decides whether a server may grant or renew a lease. Thread-safe.
class Coordination {
 public:
  virtual ~Coordination() = default;

  /// Throws InvalidOption if a lock with these options needs a guarantee that this mode lacks.
  virtual void check_lock_options(const LockOptions& options) const = 0;
  /// Returns the restart guard that applies to a lock that requests `guard`.
  [[nodiscard]] virtual RestartGuard effective_guard(RestartGuard guard) const = 0;

  /// Checks whether an entry for `key` may be written to the server now. Sends no request if the
  /// server metadata is known and no recent restart or flush requires a wait. Throws the same
  /// exceptions as admit().
  virtual Admission prepare(Server& server, const Key& key, std::chrono::milliseconds lease,
                            RestartGuard guard) = 0;
  /// Decides whether a lease may be granted, based on the server metadata that was read together
  /// with the record of `key`. Creates the metadata if it is missing, and raises its longest lease
  /// if necessary. Throws Unavailable, ServerError or ServersDiffer.
  virtual Admission admit(Server& server, const Key& key, const Snapshot& snapshot,
                          std::chrono::milliseconds lease, RestartGuard guard) = 0;
  /// Returns whether this server metadata has already been checked and allows a lease of this
  /// length, so that admit() need not check or correct it. admit() may still send a request to find
  /// out how long to wait after a restart or flush.
  [[nodiscard]] virtual bool is_metadata_current(
      Server& server, const std::optional<VersionedMetadata>& stored_metadata,
      std::uint64_t incarnation, std::chrono::milliseconds lease) const = 0;
  /// Returns whether the server metadata that was read with a renewal allows a lease of this
  /// length. If not, the caller must call admit(). Sends no request. Throws ServersDiffer.
  virtual bool allows_renewal(Server& server,
                              const std::optional<VersionedMetadata>& stored_metadata,
                              std::chrono::milliseconds lease, const Key& key) = 0;
  /// Throws ServersDiffer or ServerError if the metadata contradicts this client's server lists.
  virtual void check(Server& server, const std::optional<VersionedMetadata>& stored_metadata,
                     const Key& key) = 0;
  /// Called when the server `unresponsive` fails to respond. Checks on the other servers, at most
  /// once per second, whether the server list has changed, and returns true if so. Throws
  /// ServersDiffer if they store a conflicting list, so that a misconfigured client does not report
  /// an outage. Calls between two checks throw the cached error.
  virtual bool check_for_list_change(const Server& unresponsive, const Key& key) = 0;

  /// Returns where `key` must be locked. `metadata` is the one in the server's Admission, or the
  /// one that allows_renewal() has accepted. Throws ServerError.
  [[nodiscard]] virtual Placement placement(Server& server, const ServerMetadata* metadata,
                                            const Key& key) = 0;
};

}  // namespace memcachedlock::detail
