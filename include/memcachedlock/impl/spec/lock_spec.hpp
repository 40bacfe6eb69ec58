// Describes a lock: its key and options, the server that stores it, and the waiter that wants it.
//
// A lock is stored in memcached as a *record* with one *entry* per holder or waiter. A majority
// lock consists of three *replicas*, which are ordinary locks on different servers.
#pragma once

#include <fmt/format.h>

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <functional>
#include <memory>
#include <string>
#include <utility>

#include "../base/default_observer.hpp"
#include "../base/event_buffer.hpp"
#include "../base/failure.hpp"
#include "../cluster/cluster.hpp"
#include "../cluster/server_poller.hpp"
#include "key_stats.hpp"
#include "memcachedlock/detail/first_lease.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/key.hpp"
#include "memcachedlock/observer.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock::detail {

/// Returns `requested_options` after resetting the options that do not apply to this lock to their
/// defaults.
inline LockOptions effective_options(const LockOptions& requested_options, LockType type,
                                     const Cluster& cluster) {
  LockOptions options = requested_options;
  options.restart_guard = cluster.coordination().effective_guard(options.restart_guard);
  if (type == LockType::lock) options.owner = OwnerId::this_thread();
  if (!options.renew) options.max_hold = {};
  return options;
}

/// The immutable configuration of a lock on one key. It is shared by the lock object, its acquires,
/// its lease and its background tasks.
struct LockSpec {
  /// Whether this is the lock that the application requested, or one replica of a majority lock.
  enum class Role { whole, replica };

  LockSpec(std::shared_ptr<Cluster> the_cluster, Key&& the_key, const LockOptions& the_options,
           LockType the_type, FirstLease requested_first_lease = {}, Role role = Role::whole)
      : cluster(std::move(the_cluster)),
        key(std::move(the_key)),
        options(effective_options(the_options, the_type, *cluster)),
        type(the_type),
        first_lease(std::min(requested_first_lease.length, options.timeout)),
        exposes_lease(!requested_first_lease.is_unexposed),
        is_replica(role == Role::replica),
        server_list_hash(cluster->name_hash()),
        key_hash(std::hash<std::string>{}(key.item())),
        stats(KeyStats::of_hash(key_hash)),
        capacity(options.mode == Mode::shared ? unlimited : static_cast<Capacity>(options.slots)) {}
  /// Returns the same lock in shared mode.
  [[nodiscard]] std::shared_ptr<const LockSpec> as_shared() const {
    LockOptions shared_options = options;
    shared_options.mode = Mode::shared;
    return std::make_shared<const LockSpec>(cluster, Key(key), shared_options, type,
                                            FirstLease{first_lease, !exposes_lease});
  }

  /// Returns whether this is a majority lock as a whole, rather than an ordinary lock or one
  /// replica.
  [[nodiscard]] bool is_majority() const noexcept { return options.majority && !is_replica; }
  /// Returns the number of servers at which a client must acquire the key in order to hold the
  /// lock.
  [[nodiscard]] std::size_t quorum_size() const noexcept {
    return is_majority() ? replicas_in_quorum : 1;
  }
  /// Returns the configuration for acquiring a majority lock at one of its three servers. Automatic
  /// renewal is off, so that a client that holds the key at one server while it waits at the next
  /// does not block others for long.
  [[nodiscard]] std::shared_ptr<const LockSpec> replica(std::size_t rank,
                                                        RestartGuard guard) const {
    LockOptions replica_options = options;
    replica_options.renew = false;
    replica_options.on_unavailable = OnUnavailable::fail;
    replica_options.restart_guard = guard;
    return std::make_shared<const LockSpec>(
        cluster, replica_key(key, cluster->options().prefix, static_cast<int>(rank)),
        replica_options, LockType::lock, FirstLease{}, Role::replica);
  }

  [[nodiscard]] ReplicaServers replica_servers() const {
    return cluster->membership().list->replica_servers(key);
  }

  /// Returns whether both specs have the same memcached key and server list, so that this process
  /// treats them as the same lock.
  [[nodiscard]] bool is_same_lock(const LockSpec& other) const {
    return this == &other ||
           (key.item() == other.key.item() && cluster->name() == other.cluster->name());
  }
  [[nodiscard]] std::size_t lock_hash() const { return server_list_hash + key_hash; }

  /// Returns whether the lease starts shorter than LockOptions::timeout and is lengthened by
  /// renewals.
  [[nodiscard]] bool has_growing_lease() const noexcept { return first_lease < options.timeout; }
  /// Returns whether the library has started the lease short without the application's knowledge.
  [[nodiscard]] bool has_provisional_lease() const noexcept {
    return !exposes_lease && has_growing_lease();
  }
  /// Returns whether the application's function may run without the lock during an outage, because
  /// its database detects conflicting writes anyway.
  [[nodiscard]] bool is_fail_open() const noexcept {
    return type == LockType::zlock && options.on_unavailable == OnUnavailable::proceed;
  }
  /// Returns whether this is a ZLock without a restart guard, which may still have to wait for the
  /// restart pause (PROTOCOL.md, "Rules of restarts").
  [[nodiscard]] bool is_unguarded_zlock() const noexcept {
    return type == LockType::zlock && options.restart_guard == RestartGuard::off;
  }
  /// Returns whether a call may start without a request of its own, by taking over the entry of
  /// another thread of this process.
  [[nodiscard]] bool may_reuse_entry() const { return !exposes_lease && !has_shared_owner(); }
  /// Returns whether a waiter may start as soon as its predecessor says that it has finished.
  [[nodiscard]] bool accepts_direct_handoff() const {
    return may_reuse_entry() && capacity == exclusive;
  }
  /// Returns whether the owner may acquire the lock again while holding it.
  [[nodiscard]] bool is_reentrant() const noexcept { return type != LockType::lock; }

  /// Returns whether other threads or processes may acquire the lock as the same owner.
  [[nodiscard]] bool has_shared_owner() const { return options.owner != OwnerId::this_thread(); }
  /// Returns whether an acquire retries after this error, provided that it has time left.
  [[nodiscard]] bool retries(const std::exception& error) const noexcept {
    return options.on_unavailable == OnUnavailable::retry && is_instance_of<Unavailable>(error);
  }
  /// Returns whether the error indicates a misconfigured server list. For a fail-open lock,
  /// ServerReplaced does not count, because such a lock handles it like an outage.
  [[nodiscard]] bool is_list_mismatch(const std::exception& error) const noexcept {
    return is_instance_of<ServersDiffer>(error) &&
           !(is_fail_open() && is_instance_of<ServerReplaced>(error));
  }
  [[nodiscard]] CallerKind caller() const noexcept {
    if (options.majority) return CallerKind::quorum;
    return is_fail_open() ? CallerKind::fail_open : CallerKind::fail_closed;
  }
  /// Returns a scope guard that tells the circuit breaker what kind of lock the current thread's
  /// requests are for. Use it for requests that a caller is waiting for.
  [[nodiscard]] ProbingScope breaker_scope() const noexcept { return {cluster, caller()}; }
  /// Returns whether the lock may be granted by a server that has evicted items.
  [[nodiscard]] bool accepts_evictions() const noexcept {
    return options.on_unavailable == OnUnavailable::proceed;
  }
  /// Returns whether a holder of this lock may reenter it in the mode of `other` without a request.
  [[nodiscard]] bool allows_reentry_as(const LockSpec& other) const noexcept {
    return capacity == exclusive || capacity == other.capacity;
  }

  const std::shared_ptr<Cluster> cluster;
  const Key key;
  const LockOptions options;  ///< Normalized by effective_options().
  const LockType type;
  const std::chrono::milliseconds first_lease;  ///< Never longer than `options.timeout`.
  const bool exposes_lease;  ///< Whether code may rely on the lease (spec/renewal_policy.hpp).
  const bool is_replica;     ///< Whether this is one replica of a majority lock.
  /// The hash of the server list as it was passed to the client. Clients that spell the same list
  /// differently therefore do not share an in-process queue of waiting threads.
  const std::size_t server_list_hash;
  const std::size_t key_hash;  ///< The hash of the memcached item's name.
  KeyStats& stats;
  const Capacity capacity;
};

using SharedSpec = std::shared_ptr<const LockSpec>;

/// A lock together with the server that stores, or may store, its record.
class RoutedLock {
 public:
  /// Routes the lock to the server that its key hashes to in the client's current server list.
  explicit RoutedLock(SharedSpec spec)
      : spec_(std::move(spec)),
        membership_(&spec_->cluster->membership()),
        server_(&membership_->list->server_of(spec_->key)) {}
  RoutedLock(SharedSpec spec, Server& server)
      : spec_(std::move(spec)), membership_(&spec_->cluster->membership()), server_(&server) {}

  [[nodiscard]] const SharedSpec& spec() const noexcept { return spec_; }
  const LockSpec& operator*() const noexcept { return *spec_; }
  const LockSpec* operator->() const noexcept { return spec_.get(); }
  [[nodiscard]] Server& server() const noexcept { return *server_; }
  /// Returns the server lists that were used to choose the server.
  [[nodiscard]] const Membership& membership() const noexcept { return *membership_; }
  /// Returns whether the client's server lists are unchanged since the server was chosen.
  [[nodiscard]] bool is_server_list_unchanged() const {
    return membership_ == &spec_->cluster->membership();
  }

  /// Returns the lease duration that an acquire should write now. A growing lease starts at no less
  /// than 16 round-trip times (up to `timeout`), because it must last until the acquire's response
  /// has arrived and the first renewal has finished. That renewal alone takes five round trips if
  /// it has to connect.
  [[nodiscard]] std::chrono::milliseconds first_lease() const noexcept {
    if (!spec_->has_growing_lease()) return spec_->options.timeout;
    const auto min_lease = std::chrono::ceil<std::chrono::milliseconds>(16 * longest_round_trip());
    return std::clamp(min_lease, spec_->first_lease, spec_->options.timeout);
  }

  /// Returns whether the server's latency is a significant part of the typical hold time, and thus
  /// a likely cause of a long queue.
  [[nodiscard]] bool is_slowed_by_server() const {
    constexpr std::chrono::milliseconds min_significant_latency{5};
    const Clock::duration round_trip = server_->round_trips().smoothed();
    return round_trip >= min_significant_latency && 4 * round_trip >= spec_->stats.hold().typical;
  }

  /// Returns the hash that identifies this key at this server in KeyStats.
  [[nodiscard]] std::size_t item_hash() const {
    return 31 * server_->name_hash() + spec_->key_hash;
  }
  Admission admit(const Snapshot& snapshot, RestartGuard guard) const {
    return spec_->cluster->coordination().admit(*server_, spec_->key, snapshot,
                                                spec_->options.timeout, guard);
  }
  /// Returns whether the server's circuit breaker is open for this kind of lock.
  [[nodiscard]] bool is_breaker_open() const { return server_->breaker().skips(spec_->caller()); }
  /// Throws if the server's circuit breaker is open. Call this before locking an entry's mutex in
  /// order to fail fast, because a renewal may hold that mutex while it waits for the unresponsive
  /// server.
  void throw_if_skipped() const { server_->sender().throw_if_skipped(spec_->key.text()); }
  /// Notifies the observer, after filling in what all events of this lock have in common.
  void notify(Event event) const noexcept {
    if (!spec_->cluster->options().observer) return;
    // A majority lock notifies the observer itself, so its replicas report only errors and
    // warnings.
    const bool is_error = event.kind == EventKind::warning ||
                          event.kind == EventKind::unavailable ||
                          event.kind == EventKind::servers_differ;
    if (spec_->is_replica && !is_error) return;
    event.key = spec_->key.text();
    event.scope = spec_->options.scope;
    event.server = server_->name();
    event.lock = spec_->type;
    event.mode = spec_->options.mode;
    event.slots = spec_->options.slots;
    notify_observer(spec_->cluster->options(), event);
  }
  /// Sends a warning to the client's observer, or to the default observer if none is set.
  template <class... Args>
  void warn(WarningKind kind, fmt::format_string<Args...> format, Args&&... args) const noexcept
      try {
    // A majority lock warns on behalf of its replicas, except for conditions that only a replica
    // can detect.
    const bool is_detected_only_by_replica =
        kind == WarningKind::early_end || kind == WarningKind::long_lease;
    if (spec_->is_replica && !is_detected_only_by_replica) return;

    const ClientOptions& options = spec_->cluster->options();
    std::string text = fmt::format(format, std::forward<Args>(args)...);
    // A worker's warning ends with the error of its acquire, which has the suffix already.
    const std::string suffix = scope_suffix(spec_->options.scope);
    if (kind != WarningKind::locks_back && !text.ends_with(suffix)) text += suffix;
    if (!options.observer) return report_warning(kind, text);

    notify_warning(options, kind, text);
    if (!is_warning_event(kind)) return;
    notify({.kind = EventKind::warning, .detail = text});
  } catch (const std::exception&) {
    // Out of memory, so the warning is dropped.
  }

 private:
  /// Returns the server's latest round trip time. During a server list change the key is acquired
  /// at two servers, and this returns the slower one's time, because the lease at one server must
  /// stay valid while the client waits for the other.
  [[nodiscard]] Clock::duration longest_round_trip() const {
    const Membership& current_membership = spec_->cluster->membership();
    if (current_membership.next == nullptr) return server_->round_trips().last();
    return std::max(current_membership.list->server_of(spec_->key).round_trips().last(),
                    current_membership.next->server_of(spec_->key).round_trips().last());
  }

  SharedSpec spec_;
  const Membership* membership_;
  Server* server_;
};

/// How the caller of an acquire waits: not at all, by blocking its thread, or on an event loop.
enum class WaitMode { no_wait, thread, event_loop };

/// What a holder needs to know about a waiter to write the record on that waiter's behalf.
struct LockRequest {
  RoutedLock lock;
  OwnerId owner;
  /// Identifies the thread that will hold the lock, for display to operators.
  std::string thread_label;
  std::chrono::milliseconds lease = lock.first_lease();
};

/// A waiter's place in the queue in memcached. The waiter may pass this queue position on to
/// another waiter in this process.
struct QueueEntry {
  RoutedLock lock;
  std::string acquisition_id;
  [[nodiscard]] bool is_usable_for(const RoutedLock& other) const noexcept {
    return lock->capacity == other->capacity && &lock.server() == &other.server() &&
           lock->options.note == other->options.note;
  }
};

}  // namespace memcachedlock::detail
