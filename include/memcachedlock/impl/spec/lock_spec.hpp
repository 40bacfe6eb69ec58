// Describes a lock: its key and options, the server of its record, and the waiter that wants it.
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
#include "../cluster/cluster.hpp"
#include "../cluster/server_poller.hpp"
#include "key_stats.hpp"
#include "memcachedlock/detail/first_lease.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/key.hpp"
#include "memcachedlock/observer.hpp"
#include "memcachedlock/options.hpp"

namespace memcachedlock::detail {

/// The number of servers that keep a key with LockOptions::majority.
constexpr std::size_t max_replicas = 3;

/// Returns the options with a default in place of each one that such a lock ignores.
inline LockOptions effective_options(const LockOptions& given, LockType type) {
  LockOptions options = given;
  if (type == LockType::lock) options.owner = OwnerId::this_thread();
  if (!options.renew) options.max_hold = {};
  return options;
}

/// What a lock is made with, for one key. Immutable. Shared by the lock object, those that it was
/// moved to, its acquires, its lease, and the background work for it.
struct LockSpec {
  /// Whether this is the lock that the program has asked for, or one replica of a majority.
  enum class Role { whole, replica };

  LockSpec(std::shared_ptr<Cluster> the_cluster, Key&& the_key, const LockOptions& the_options,
           LockType the_type, FirstLease first = {}, Role role = Role::whole)
      : cluster(std::move(the_cluster)),
        key(std::move(the_key)),
        options(effective_options(the_options, the_type)),
        type(the_type),
        first_lease{std::min(first.length, options.timeout),
                    first.is_provisional && first.length < options.timeout},
        relies_on_lease(!first.is_provisional),
        is_replica(role == Role::replica),
        list_hash(cluster->name_hash()),
        key_hash(std::hash<std::string>{}(key.item())),
        stats(KeyStats::of_hash(key_hash)),
        capacity(options.mode == Mode::shared ? unlimited : static_cast<Capacity>(options.slots)) {}
  /// The same lock in shared mode.
  [[nodiscard]] std::shared_ptr<const LockSpec> as_shared() const {
    LockOptions shared = options;
    shared.mode = Mode::shared;
    return std::make_shared<const LockSpec>(cluster, Key(key), shared, type, first_lease);
  }

  /// Returns whether the lock consists of replicas.
  [[nodiscard]] bool is_majority() const noexcept { return options.majority && !is_replica; }
  /// Returns how many replicas a holder needs.
  [[nodiscard]] std::size_t quorum_size() const noexcept {
    return is_majority() ? max_replicas / 2 + 1 : 1;
  }
  /// Returns the lock of one replica. It is not renewed by itself, so that a client which waits for
  /// the next replica does not keep others out for long.
  [[nodiscard]] std::shared_ptr<const LockSpec> replica(std::size_t rank,
                                                        RestartGuard guard) const {
    LockOptions own = options;
    own.renew = false;
    own.on_unavailable = OnUnavailable::fail;
    own.restart_guard = guard;
    return std::make_shared<const LockSpec>(
        cluster, key.copy(cluster->options().prefix, static_cast<int>(rank)), own, LockType::lock,
        FirstLease{}, Role::replica);
  }

  /// Whether both name the same lock, for the tables of this process.
  [[nodiscard]] bool is_same_lock(const LockSpec& other) const {
    return this == &other ||
           (key.item() == other.key.item() && cluster->name() == other.cluster->name());
  }
  [[nodiscard]] std::size_t lock_hash() const { return list_hash + key_hash; }

  /// Whether the lease begins shorter than LockOptions::timeout.
  [[nodiscard]] bool grows() const noexcept { return first_lease.length < options.timeout; }
  /// Whether a call may run without the lock, because its store protects the data.
  [[nodiscard]] bool is_fail_open() const noexcept {
    return type == LockType::zlock && options.on_unavailable == OnUnavailable::proceed;
  }
  /// Whether the calls of several threads may hold the key by one entry, one after the other.
  [[nodiscard]] bool may_reuse_entry() const {
    return options.max_pending > 0 && !relies_on_lease && !has_shared_owner();
  }
  /// Whether its owner may acquire it again while holding it.
  [[nodiscard]] bool is_reentrant() const noexcept { return type != LockType::lock; }

  /// Whether other threads or processes may enter the lock as the same owner.
  [[nodiscard]] bool has_shared_owner() const { return options.owner != OwnerId::this_thread(); }
  /// Whether an acquire goes on after this error, if it has time left.
  [[nodiscard]] bool retries(const std::exception& error) const noexcept {
    return options.on_unavailable == OnUnavailable::retry && is_instance_of<Unavailable>(error);
  }
  /// Whether the error means a wrong configuration. To a soft lock, a replaced server is an outage.
  [[nodiscard]] bool is_list_mismatch(const std::exception& error) const noexcept {
    return is_instance_of<ServersDiffer>(error) &&
           !(is_fail_open() && is_instance_of<ServerReplaced>(error));
  }
  [[nodiscard]] CallerKind caller() const noexcept {
    if (options.majority) return CallerKind::quorum;
    return is_fail_open() ? CallerKind::fail_open : CallerKind::fail_closed;
  }
  /// Returns the scope for the requests that a caller of this lock waits for.
  [[nodiscard]] ProbingScope breaker_scope() const noexcept { return {cluster, caller()}; }
  /// Whether a holder in this mode may also enter in the mode of `other`, without a request.
  [[nodiscard]] bool covers(const LockSpec& other) const noexcept {
    return capacity == exclusive || capacity == other.capacity;
  }

  const std::shared_ptr<Cluster> cluster;
  const Key key;
  const LockOptions options;  ///< see effective_options()
  const LockType type;
  const FirstLease first_lease;  ///< no longer than `options.timeout`
  /// False under a plain with_zlock(), which a lost lease costs no more than a conflict.
  const bool relies_on_lease;
  const bool is_replica;  ///< the lock at one server of a key with LockOptions::majority
  /// Hash of the server list as the client was given it. Clients that write the same list
  /// differently have different local queues.
  const std::size_t list_hash;
  const std::size_t key_hash;  ///< of the item's name
  KeyStats& stats;
  const Capacity capacity;
};

using SharedSpec = std::shared_ptr<const LockSpec>;

/// A lock, and the server where its record is or may be.
class RoutedLock {
 public:
  /// At the server that the client's current server list gives.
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
  /// The server lists by which the server was chosen.
  [[nodiscard]] const Membership& membership() const noexcept { return *membership_; }
  /// Whether the client still uses these lists.
  [[nodiscard]] bool is_current() const { return membership_ == &spec_->cluster->membership(); }

  /// Returns the lease that an acquire should write now. A short one must leave time for the
  /// answer, and for the first renewal, which takes five round trips if it has to connect.
  [[nodiscard]] std::chrono::milliseconds first_lease() const noexcept {
    if (!spec_->grows()) return spec_->options.timeout;
    const auto needed = std::chrono::ceil<std::chrono::milliseconds>(16 * longest_round_trip());
    return std::clamp(needed, spec_->first_lease.length, spec_->options.timeout);
  }

  /// Returns whether requests take a good part of each hold, so that they make its queue long.
  [[nodiscard]] bool is_slowed_by_server() const {
    constexpr std::chrono::milliseconds noticeable{5};
    const Clock::duration round_trip = server_->round_trips().smoothed();
    return round_trip >= noticeable && 4 * round_trip >= spec_->stats.hold().typical &&
           !is_skipped();
  }

  /// For KeyStats.
  [[nodiscard]] std::size_t item_hash() const {
    return 31 * server_->name_hash() + spec_->key_hash;
  }
  Admission admit(const Snapshot& snapshot, RestartGuard guard) const {
    return spec_->cluster->admit(*server_, spec_->key, snapshot, spec_->options.timeout, guard);
  }
  /// Returns whether this lock skips the server, because that has failed lately.
  [[nodiscard]] bool is_skipped() const { return server_->breaker().skips(spec_->caller()); }
  /// Throws as a request in LockSpec::breaker_scope() would. Call it before locking an entry, whose
  /// mutex a renewal keeps while it waits for the server.
  void throw_if_skipped() const { server_->throw_if_skipped(spec_->key.text()); }
  /// Notifies the observer, after filling in what all events of this lock have in common.
  void notify(Event event) const noexcept {
    if (!spec_->cluster->options().observer) return;
    // A majority notifies the observer itself. Its replicas only report the errors of their
    // servers.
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
  /// Gives a warning to the observer, or to the default one.
  template <class... Args>
  void warn(WarningKind kind, fmt::format_string<Args...> format, Args&&... args) const noexcept
      try {
    // A majority warns for its replicas, except of what only they can see.
    const bool is_of_one_record = kind == WarningKind::early_end || kind == WarningKind::long_lease;
    if (spec_->is_replica && !is_of_one_record) return;

    const ClientOptions& options = spec_->cluster->options();
    const std::string text = fmt::format(format, std::forward<Args>(args)...);
    if (!options.observer) return report_warning(kind, text);

    notify_warning(options, kind, text);
    if (!is_warning_event(kind)) return;
    notify({.kind = EventKind::warning, .detail = text});
  } catch (const std::exception&) {  // no memory: the warning is lost
  }

 private:
  /// In a move, the entry at each home must also last while the other home answers.
  [[nodiscard]] Clock::duration longest_round_trip() const {
    const Membership& now = spec_->cluster->membership();
    if (now.next == nullptr) return server_->round_trips().last();
    return std::max(now.list->server_of(spec_->key).round_trips().last(),
                    now.next->server_of(spec_->key).round_trips().last());
  }

  SharedSpec spec_;
  const Membership* membership_;
  Server* server_;
};

/// What waits for an acquire.
enum class WaitMode { no_wait, thread, event_loop };

/// What a holder must know of a waiter to write the record in that waiter's name.
struct LockRequest {
  RoutedLock lock;
  OwnerId owner;
  std::string thread_label;  ///< names the thread that will hold the lock, for operators
  std::chrono::milliseconds lease = lock.first_lease();
};

/// An entry in the record's queue. Its waiter may leave it to another waiter of the process.
struct QueueEntry {
  RoutedLock lock;
  std::string acquisition_id;
  [[nodiscard]] bool is_usable_for(const RoutedLock& other) const noexcept {
    return lock->capacity == other->capacity && &lock.server() == &other.server() &&
           lock->options.note == other->options.note;
  }
};

}  // namespace memcachedlock::detail
