// Tracks which server lists a client currently uses, based on the metadata that the servers store.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "../base/failure.hpp"
#include "../base/grow_only_list.hpp"
#include "../platform/atfork_mutex.hpp"
#include "../platform/clock.hpp"
#include "../server/server.hpp"
#include "../wire/server_metadata.hpp"
#include "memcachedlock/client_options.hpp"
#include "memcachedlock/key.hpp"
#include "routing.hpp"

namespace memcachedlock::detail {

/// The server lists that a client uses. There is normally one. During a server list change, both
/// the old and the new list apply (a joint configuration), and a key must be locked on the server
/// that each list assigns to it (its home server in that list).
struct Membership {
  const Routing* list = nullptr;
  const Routing* next = nullptr;

  /// Whether one of the lists assigns `key` to `server`.
  [[nodiscard]] bool is_assigned_server(const Server& server, const Key& key) const {
    return &list->server_of(key) == &server ||
           (next != nullptr && &next->server_of(key) == &server);
  }

  friend bool operator==(const Membership&, const Membership&) = default;
};

/// Caches a client's most recent server list mismatch. For one second after a ServersDiffer, every
/// key fails with the same error without a request. After a ServerReplaced, only the keys on that
/// server do. Thread safe.
class ListMismatchCache {
 public:
  /// Caches the mismatch error, and throws it with `key` in the message.
  [[noreturn]] void throw_error(const SharedFailure& failure, const std::string& key);
  /// Throws the cached mismatch error for `key`, if it affects `server` and is less than a second
  /// old.
  void throw_if_recent(const Server& server, const std::string& key) const;
  /// Whether a mismatch that affects `server` was cached since the last clear(), however long ago.
  [[nodiscard]] bool has_mismatch(const Server& server) const;
  void clear();

 private:
  [[nodiscard]] bool applies_to(const Server& server) const MCL_REQUIRES(atfork_mutex);

  std::shared_ptr<const SharedFailure> failure_ MCL_GUARDED_BY(atfork_mutex);
  Clock::time_point cached_until_ MCL_GUARDED_BY(atfork_mutex){};
};

/// Tracks a client's Membership, which starts as the configured list and changes only when server
/// metadata shows a server list change. Membership objects have stable addresses, so they can be
/// compared by pointer. Thread safe. Sends no requests.
class MembershipTracker {
 public:
  /// `servers` is a server list, or `OLD>NEW` while it changes. Throws InvalidServers. `options`
  /// must outlive this object.
  MembershipTracker(std::string_view servers, const ClientOptions& options);

  [[nodiscard]] const ClientOptions& options() const noexcept { return options_; }
  [[nodiscard]] RoutingCache& routing_cache() noexcept { return routing_cache_; }
  [[nodiscard]] const RoutingCache& routing_cache() const noexcept { return routing_cache_; }
  [[nodiscard]] ListMismatchCache& mismatch_cache() noexcept { return mismatch_cache_; }
  /// Returns the configured list, or the old list if the client was configured with `OLD>NEW`.
  [[nodiscard]] const Routing& configured_list() const noexcept { return *configured_list_; }
  [[nodiscard]] const Membership& membership() const noexcept {
    return *membership_.load(std::memory_order_acquire);
  }

  /// Updates the membership if the server's metadata shows a server list change. Throws
  /// ServersDiffer if the metadata has a different list that no such change explains, and
  /// ServerError if its list is invalid.
  void update_membership(Server& server, const VersionedMetadata& stored_metadata, const Key& key);
  /// Checks that this client's name for the server leads to the same machine as it does for other
  /// clients. The metadata on each server says which name in the list refers to that server. Throws
  /// ServersDiffer if the list contains this client's name for the server, but the metadata gives
  /// another name or none.
  void check_server_name(const Server& server, const ServerMetadata& metadata, const Key& key);
  /// Returns the Routing for a list in the server's metadata. Throws ServerError if the list is
  /// invalid.
  const Routing& routing_of(const StoredServerList& list, const Server& server, const Key& key);
  /// Returns whether the last server list change that this client saw went from `list` to the
  /// current list of `membership`.
  [[nodiscard]] bool is_old_list_of_last_change(const StoredServerList& list, const Server& server,
                                                const Membership& membership) const;
  /// Reports a completed server list change to the observer, once. The caller must not hold a
  /// mutex.
  void report_list_change(const Server& server);
  /// Throws ServersDiffer and stores it in the ListMismatchCache, so that other keys fail too for
  /// one second. `theirs` becomes ServersDiffer::theirs(). Pass the lists that the server stores,
  /// or an empty string if the error is not about them.
  [[noreturn]] void throw_servers_differ(
      const Server& server, const std::string& theirs, const std::string& message, const Key& key,
      SharedFailure::Kind kind = SharedFailure::Kind::servers_differ);

 private:
  /// Returns the current or configured list that matches the stored `list`, or null if none does.
  [[nodiscard]] const Routing* find_matching_list(const StoredServerList& list,
                                                  const Server& server) const;
  void check_server_name_in_list(const Server& server, const StoredServerList& list,
                                 const Key& key);
  /// Returns the membership that the client should use after seeing this metadata.
  [[nodiscard]] Membership membership_from_metadata(Server& server,
                                                    const VersionedMetadata& stored_metadata,
                                                    const Key& key);
  [[nodiscard]] Membership membership_during_change(const Server& server,
                                                    const ServerMetadata& metadata,
                                                    bool was_modified_without_reset,
                                                    const Key& key);
  /// Throws ServersDiffer if a client with credentials would connect to a list that it was not
  /// configured with.
  void check_credentials_allow_lists(const Membership& next, const Server& server, const Key& key);
  void set_membership(const Membership& next);

  const ClientOptions& options_;
  RoutingCache routing_cache_;
  ListMismatchCache mismatch_cache_;
  const Routing* configured_list_ = nullptr;
  const Routing* configured_new_list_ = nullptr;
  GrowOnlyList<Membership> seen_memberships_;
  std::atomic<const Membership*> membership_{nullptr};
  std::atomic<const Membership*> last_list_change_{nullptr};
  /// The lowest fencing epoch that the last server list change allows on its new servers
  /// (ServerMetadata::floor). A server that stores only the old list either has not been reached by
  /// the change yet, or the change was reverted. An epoch above this value indicates a revert.
  std::atomic<std::uint64_t> list_change_fencing_floor_{0};
  // The list that was last reported to the observer, or initially the configured list.
  std::atomic<const Routing*> last_reported_list_{nullptr};
};

/// The servers on which a key must be locked, according to one server's metadata. During a server
/// list change there may be two.
struct Placement {
  /// Whether the key must be locked on the server whose metadata this is.
  bool includes_this_server = false;
  /// The server that stores the key under the current (old) list, or null if that is this server.
  Server* server_in_current_list = nullptr;
  /// The server that stores the key under the new list, or null if that is this server or there is
  /// no new list.
  Server* server_in_next_list = nullptr;
  [[nodiscard]] bool is_only_this_server() const {
    return includes_this_server && server_in_current_list == nullptr &&
           server_in_next_list == nullptr;
  }
};

}  // namespace memcachedlock::detail
