// The server lists that a client uses now, as the items of the servers show them.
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

/// The server lists that a client uses: one or, while the list changes, the old and the new one.
struct Membership {
  const Routing* list = nullptr;
  const Routing* next = nullptr;

  /// Whether one of the lists has `server` as the home server of `key`.
  [[nodiscard]] bool is_home(const Server& server, const Key& key) const {
    return &list->server_of(key) == &server ||
           (next != nullptr && &next->server_of(key) == &server);
  }

  friend bool operator==(const Membership&, const Membership&) = default;
};

/// The last error about differing server lists, for all keys of a client.
/// For a second after a ServersDiffer, every key of the client gets the same error without a
/// request. After a ServerReplaced, only the keys of that server do. Thread safe.
class ListMismatchCache {
 public:
  /// Keeps the failure, and throws it for this key.
  [[noreturn]] void raise(const SharedFailure& failure, const std::string& key);
  /// Throws the last failure for this key too, if it is less than a second old.
  void raise_if_recent(const Server& at, const std::string& key) const;
  /// Whether there was a failure since the last clear().
  [[nodiscard]] bool has_mismatch(const Server& at) const;
  void clear();

 private:
  [[nodiscard]] bool concerns(const Server& at) const MCL_REQUIRES(atfork_mutex);

  std::shared_ptr<const SharedFailure> failure_ MCL_GUARDED_BY(atfork_mutex);
  Clock::time_point recent_until_ MCL_GUARDED_BY(atfork_mutex){};
};

/// The membership begins with the list that the client was given, and changes only by moves that
/// the items of servers show. Membership objects never move, so they can be compared by address.
/// Thread safe. Makes no requests.
class MembershipTracker {
 public:
  /// `servers` is a server list, or `OLD>NEW` while it changes. Throws InvalidServers. `options`
  /// must outlive this object.
  MembershipTracker(std::string_view servers, const ClientOptions& options);

  [[nodiscard]] const ClientOptions& options() const noexcept { return options_; }
  [[nodiscard]] RoutingCache& known() noexcept { return known_; }
  [[nodiscard]] const RoutingCache& known() const noexcept { return known_; }
  [[nodiscard]] ListMismatchCache& mismatch_cache() noexcept { return mismatch_cache_; }
  /// The list that the client was given; of `OLD>NEW`, the old one.
  [[nodiscard]] const Routing& configured() const noexcept { return *configured_; }
  [[nodiscard]] const Membership& membership() const noexcept {
    return *membership_.load(std::memory_order_acquire);
  }

  /// Follows the move that the item of the server `at` shows, if any. Throws ServersDiffer if the
  /// item has another list and no move explains it, and ServerError if it has no valid list.
  void learn(Server& at, const VersionedMetadata& versioned, const Key& key);
  /// Throws ServersDiffer if the item calls the server `at` by another name of its lists.
  void check_self_entries(const Server& at, const ServerMetadata& metadata, const Key& key);
  /// Returns the list in an item of the server `at`. Throws ServerError if the text is no valid
  /// list.
  const Routing& routing_of(const StoredServerList& list, const Server& at, const Key& key);
  /// Whether the last move that this client has seen leads from `list` to the list of `membership`.
  [[nodiscard]] bool precedes(const StoredServerList& list, const Server& at,
                              const Membership& membership) const;
  /// Reports a move to the observer once it has ended. The caller must not hold a mutex.
  void report_list_change(const Server& at);
  /// Throws ServersDiffer now, and for all keys of the client for a second: see ListMismatchCache.
  /// `theirs` are the server's lists, if they are the reason.
  [[noreturn]] void raise_servers_differ(
      const Server& at, const std::string& theirs, const std::string& why, const Key& key,
      SharedFailure::Kind kind = SharedFailure::Kind::servers_differ);

 private:
  /// Returns the list that an item means, or null. Searches the lists of the membership, and those
  /// that the client was given.
  [[nodiscard]] const Routing* find_matching(const StoredServerList& list, const Server& at) const;
  void check_self_entry(const Server& at, const StoredServerList& list, const Key& key);
  /// Returns the membership that follows the current one, according to an item.
  [[nodiscard]] Membership membership_after(Server& at, const VersionedMetadata& versioned,
                                            const Key& key);
  [[nodiscard]] Membership membership_in_move(const Server& at, const ServerMetadata& metadata,
                                              bool was_never_lost, const Key& key);
  /// Throws ServersDiffer if a client that logs in would use servers that it was not given.
  void check_login(const Membership& next, const Server& at, const Key& key);
  void use(const Membership& next);

  const ClientOptions& options_;
  RoutingCache known_;
  ListMismatchCache mismatch_cache_;
  const Routing* configured_ = nullptr;
  const Routing* configured_next_ = nullptr;
  GrowOnlyList<Membership> memberships_;
  std::atomic<const Membership*> membership_{nullptr};
  std::atomic<const Membership*> last_move_{nullptr};
  /// ServerMetadata::floor of that move. A server that has gone back to the old list has a higher
  /// number.
  std::atomic<std::uint64_t> floor_{0};
  std::atomic<const Routing*> announced_{nullptr};  // the new list of the last reported move
};

/// The servers at which a key must be locked, by the item of one of them. While the server list
/// changes, there may be two.
struct Placement {
  bool includes_this_server = false;  ///< the server that has the item is a home
  Server* current_home = nullptr;     ///< another server, by the current or the old list
  Server* next_home = nullptr;        ///< another server, by the new list
  [[nodiscard]] bool is_only_this_server() const {
    return includes_this_server && current_home == nullptr && next_home == nullptr;
  }
};

/// Returns where a key must be locked by an item of the server `at`. Throws ServerError if the item
/// has no valid list.
[[nodiscard]] Placement placement_of(MembershipTracker& membership_tracker,
                                     const ServerMetadata& metadata, Server& at, const Key& key);

}  // namespace memcachedlock::detail
