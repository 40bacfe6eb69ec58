// Migrates a lease to the server that stores its key after a server list change (PROTOCOL.md,
// "Rules of server list changes").
//
// A lease usually has a single entry, to which renew() and release() delegate. After each renewal,
// reconcile_placement() checks the server list. If the key is moving to a second server, renewals
// take effect only once acquire_at() has added an entry there. When the change is complete,
// drop_entries_except() drops the old entry.
#include "joint_entries.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <exception>
#include <mutex>
#include <system_error>
#include <utility>

#include "../cluster/name_watch.hpp"
#include "../entry/contender.hpp"
#include "../entry/removal.hpp"
#include "lock_reclaim.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

using std::chrono::milliseconds;

Clock::time_point JointEntries::valid_until() const noexcept {
  auto earliest = Clock::time_point::max();
  bool has_needed_entry = false;
  for (const RenewedEntry* renewed_entry = &first_; renewed_entry != nullptr;
       renewed_entry = renewed_entry->next()) {
    if (!renewed_entry->own.is_needed.load()) continue;
    earliest = std::min(earliest, renewed_entry->own.until.load());
    has_needed_entry = true;
  }
  return has_needed_entry ? earliest : Clock::time_point{};
}

milliseconds JointEntries::last_lease_length() const noexcept {
  const RenewedEntry* const needed = oldest_needed_entry();
  return (needed != nullptr ? *needed : first_).own.lease.load();
}

bool JointEntries::has_only_first_entry() const noexcept {
  if (!first_.own.is_needed.load()) return false;
  for (const RenewedEntry* renewed_entry = first_.next(); renewed_entry != nullptr;
       renewed_entry = renewed_entry->next()) {
    if (renewed_entry->own.is_needed.load()) return false;
  }
  return true;
}

const RenewedEntry* JointEntries::oldest_needed_entry() const noexcept {
  const RenewedEntry* renewed_entry = &first_;
  while (renewed_entry != nullptr && !renewed_entry->own.is_needed.load())
    renewed_entry = renewed_entry->next();
  return renewed_entry;
}

bool JointEntries::is_live() const {
  const KeyLease::State state = lease_.state();
  return state == KeyLease::State::held || state == KeyLease::State::reserved;
}

bool JointEntries::is_still_valid() const {
  const auto now = Clock::now();
  return is_live() && now < lease_.held_until();
}

bool JointEntries::is_held_at(const Server& server) {
  bool has_entry = false;
  for_each([&](const RenewedEntry& renewed_entry) {
    has_entry = has_entry || renewed_entry.own.home.is(server);
  });
  return has_entry && is_live();
}

RenewedEntry& JointEntries::add(Granted&& granted) {
  const bool needs_no_other_server = granted.needs_no_other_server;
  auto new_entry =
      std::make_unique<RenewedEntry>(lease_, static_cast<Siblings&>(*this), std::move(granted));
  RenewedEntry& added = *new_entry;
  {
    const MutexLock lock(mutex_);
    RenewedEntry* last = &first_;
    while (last->next() != nullptr) last = last->next();
    last->append(std::move(new_entry));
    if (first_.own.may_reclaim.load()) added.own.may_reclaim.store(true);
  }
  if (needs_no_other_server) drop_entries_except(added);
  return added;
}

void JointEntries::drop_entries_except(RenewedEntry& renewed_entry) {
  const MutexLock lock(mutex_);
  // A concurrent call has kept a different entry and dropped this one.
  if (!renewed_entry.own.is_needed.load()) return;
  for_each([&](RenewedEntry& other) {
    if (&other != &renewed_entry) other.own.remove_async();
  });
}

void JointEntries::remove_all_async() noexcept {
  for_each([](RenewedEntry& renewed_entry) { renewed_entry.own.remove_async(); });
}

void JointEntries::remove_others_async() noexcept {
  for_each([&](RenewedEntry& renewed_entry) {
    if (&renewed_entry != &first_) renewed_entry.own.remove_async();
  });
}

void JointEntries::stop_renewal() noexcept {
  for (RenewedEntry* renewed_entry = &first_; renewed_entry != nullptr;
       renewed_entry = renewed_entry->next())
    renewed_entry->stop();
}

namespace {

/// Returns false if the server's hostname now points to a new address, the lock was restored there,
/// and the server at the old address may still be running. The lease must not be renewed then:
/// other clients may still reach the old server, which would grant them the lock when the old lease
/// expires.
bool has_previous_server_stopped(HeldEntry& own) MCL_REQUIRES(own.mutex) {
  Server& server = own.lock.server();
  if (own.previous_incarnation != 0 &&
      server.incarnations()->may_run_elsewhere(own.previous_incarnation)) {
    check_incarnations_async(server);
    return false;
  }
  own.previous_incarnation = 0;
  return true;
}

}  // namespace

bool JointEntries::reconcile_placement(Renewal& renewal,
                                       const std::optional<VersionedMetadata>& versioned) {
  renewal.entry->own.mutex.assert_held();
  const RoutedLock& lock = renewal.entry->own.lock;
  Cluster& cluster = *lock->cluster;
  renewal.server_without_entry = nullptr;
  renewal.error.clear();
  if (!has_previous_server_stopped(renewal.entry->own)) {
    renewal.error = fmt::format(
        "the lease on \"{}\" is not being renewed: {} points to a new server, and the old one may "
        "still be running, because its address does not refuse connections",
        lock->key.text(), lock.server().name());
    return false;
  }
  try {
    // Servers record the longest lease in use, and a server list change waits for that long. Cap
    // the recorded time at the lease duration, so that a long reservation does not delay every
    // change.
    const milliseconds recorded_length =
        std::min(renewal.requests.lease(), lease_.renewal_policy().length());
    if (!cluster.allows_renewal(lock.server(), versioned, recorded_length, lock->key)) return false;

    // The lease needs an entry at both the key's current server and the server that it is moving
    // to. Otherwise another client could acquire the key at the server without an entry.
    const Placement placement =
        placement_of(cluster.membership_tracker(), *versioned->parsed, lock.server(), lock->key);
    for (Server* other : {placement.current_home, placement.next_home}) {
      if (other == nullptr || is_held_at(*other)) continue;
      if (placement.includes_this_server) {
        renewal.server_without_entry = other;
      } else {
        renewal.error = fmt::format(
            "the lease on \"{}\" cannot be extended: the server list has changed, and the lock was "
            "not acquired at {} in time",
            lock->key.text(), other->name());
      }
      return false;
    }
    if (placement.is_only_this_server()) drop_entries_except(*renewal.entry);
    return true;
  } catch (const Error& error) {
    renewal.error = error.what();
    renewal.is_server_list_mismatch = lock->is_list_mismatch(error);
    return false;
  }
}

/// Fixes the condition that prevented a renewal by also acquiring the key at
/// `server_without_entry`. If that is null, checks the entry's own server instead, and records
/// there that leases of `length` are in use.
void JointEntries::repair_placement(RenewedEntry& renewed_entry, Server* server_without_entry,
                                    milliseconds length) {
  if (server_without_entry != nullptr) return acquire_at(*server_without_entry, renewed_entry);
  const RoutedLock& lock = renewed_entry.own.lock;
  (void)lock->cluster->admit(lock.server(), lock->key, lock.server().read(lock->key), length,
                             RestartGuard::off);
}

/// Also acquires the key at `other`, the second server that stores it during a server list change.
/// The lease keeps its fencing token, so the new entry is kept only if no other client can have
/// held the lock in the meantime.
void JointEntries::acquire_at(Server& other, RenewedEntry& existing) {
  if (is_held_at(other)) return;
  const RoutedLock& lock = existing.own.lock;
  std::string label;
  {
    const MutexLock guard(existing.own.mutex);
    const Entry* const entry = existing.own.record.find(existing.own.acquisition_id);
    if (entry != nullptr) label = entry->label();
  }
  const FencingToken fence = lock->options.owner.is_named() ? first_.own.fence : FencingToken{};

  // Give the new entry the lease's current duration rather than a short initial one, because the
  // lease expires as soon as any of its entries does. Also cap it at the time when renewals must
  // stop, or a hung holder would keep the key for longer than allowed.
  const auto latest_end = std::max(lease_.renewal_policy().limit(), valid_until());
  const milliseconds lease_length =
      std::min({lease_.next_lease_length(), lock->options.timeout,
                std::chrono::ceil<milliseconds>(latest_end - Clock::now())});
  auto second_grant =
      acquire_at_second_server(RoutedLock(lock.spec(), other), std::move(label), existing.own.home,
                               {fence, existing.own.until.load()}, lease_length);
  if (!second_grant) {
    throw Unavailable(fmt::format("the server list is changing, and \"{}\" cannot also be acquired "
                                  "at {}, where another owner holds it",
                                  lock->key.text(), other.name()),
                      lock->key.text(), other.name());
  }

  // If the entry at the old server has expired, another client may have held the key since.
  // Renewing that entry would normally reveal this, but not once the server list change is complete
  // (`needs_no_other_server`), because other clients then no longer write to the old server.
  const bool may_have_been_overtaken =
      second_grant->needs_no_other_server && existing.own.has_provisional_lease_expired();
  if (!is_still_valid() || may_have_been_overtaken) return second_grant->remove_async();

  RenewedEntry& added = add(*std::move(second_grant));
  added.watched.begin();
  if (lease_.renewal_policy().needs_renewals()) {
    try {
      added.start();
    } catch (const std::system_error&) {
      // No thread could be started. The loss is reported when the lease expires.
    }
  }
  // The lease may have been released while the entry was being added.
  if (!is_live()) added.own.remove_async();
}

class JointEntries::RepairTask final : public Scheduler::Task {
 public:
  RepairTask(std::shared_ptr<KeyLease> owner, JointEntries& entries, const Renewal& renewal)
      : lease_(std::move(owner)),
        entries_(entries),
        entry_(*renewal.entry),
        missing_home_(renewal.server_without_entry) {}
  std::optional<Scheduler::Times> run(milliseconds /*limit*/) override {
    std::string failure;
    try {
      entries_.repair_placement(entry_, missing_home_, lease_->renewal_policy().length());
    } catch (const std::exception& error) {
      failure = error.what();
    }
    {
      const MutexLock lock(entries_.mutex_);
      entries_.repair_error_ = std::move(failure);
    }
    entries_.is_repairing_.store(false);
    return std::nullopt;
  }

 private:
  const std::shared_ptr<KeyLease> lease_;  // Keeps the entries alive.
  JointEntries& entries_;
  RenewedEntry& entry_;
  Server* const missing_home_;
};

std::string JointEntries::repair_placement_async(const Renewal& renewal) {
  if (!is_repairing_.exchange(true)) {
    bool is_scheduled = false;
    try {
      const auto now = Clock::now();
      Server& server = renewal.server_without_entry != nullptr ? *renewal.server_without_entry
                                                               : renewal.entry->own.lock.server();
      const auto owner = lease_.shared_from_this();
      is_scheduled = server.acquire_scheduler().schedule(
          std::make_shared<RepairTask>(owner, *this, renewal), {now, now});
    } catch (const std::exception&) {
      // Out of threads or memory. The next renewal retries the repair.
    }
    if (!is_scheduled) is_repairing_.store(false);
  }
  const MutexLock lock(mutex_);
  return repair_error_;
}

/// Renews the newest entry first, because its renewal may show that the older ones are no longer
/// needed. The outer loop picks up entries that are added in the meantime.
bool JointEntries::renew(milliseconds length, RenewalKind kind) {
  // Register a longer lease with the servers first, because a server list change waits only for the
  // longest lease that they know of.
  if (kind == RenewalKind::lease && length > lease_.renewal_policy().length()) {
    for_each(
        [&](RenewedEntry& renewed_entry) { repair_placement(renewed_entry, nullptr, length); });
    lease_.renewal_policy().lengthen(length);
  }

  std::vector<const RenewedEntry*> renewed;
  const RenewedEntry* failed = nullptr;
  std::exception_ptr failure;
  for (std::vector<RenewedEntry*> pending{nullptr}; !pending.empty();) {
    pending.clear();
    for_each([&](RenewedEntry& renewed_entry) {
      if (std::find(renewed.begin(), renewed.end(), &renewed_entry) == renewed.end())
        pending.push_back(&renewed_entry);
    });
    std::reverse(pending.begin(), pending.end());
    for (RenewedEntry* const renewed_entry : pending) {
      renewed.push_back(renewed_entry);
      if (!renewed_entry->own.is_needed.load()) continue;
      try {
        if (!renew_at(*renewed_entry, length, kind) && renewed_entry->own.is_needed.load())
          return false;
      } catch (const Error&) {
        // Defer the error. It does not matter if another renewal drops this entry.
        failed = renewed_entry;
        failure = std::current_exception();
      }
    }
  }
  if (failure && failed->own.is_needed.load()) std::rethrow_exception(failure);
  return true;
}

bool JointEntries::renew_at(RenewedEntry& renewed_entry, milliseconds length, RenewalKind kind) {
  // The number of server list changes that one renewal tolerates.
  constexpr int max_changes = 4;
  const RoutedLock& lock = renewed_entry.own.lock;
  std::string failure = "the server list keeps changing";
  for (int tries = 0; tries < max_changes; ++tries) {
    // Read the lease duration under the mutex, because a background renewal may have increased it.
    std::unique_lock guard(renewed_entry.own.mutex);
    if (kind == RenewalKind::lease) length = lease_.next_lease_length();
    Renewal renewal{&renewed_entry, LeaseRenewal(renewed_entry.own, length, kind)};
    renew_in_shared_round_trips({&renewal}, Server::no_limit, max_tries);
    guard.unlock();

    if (!renewed_entry.own.is_needed.load()) return true;
    if (!renewal.outcome)
      throw ServerError(renewal.conflict_message(), lock->key.text(), lock.server().name());
    if (*renewal.outcome != RenewalOutcome::misplaced)
      return renewal.outcome == RenewalOutcome::done;
    if (!renewal.error.empty()) {
      failure = renewal.error;
      break;
    }
    repair_placement(renewed_entry, renewal.server_without_entry, lease_.renewal_policy().length());
    if (!is_still_valid()) return false;
  }
  throw Unavailable(failure, lock->key.text(), lock.server().name());
}

/// A background thread serves a single server and must not block on others, so it removes the
/// entries at other servers asynchronously.
Release JointEntries::release(bool was_held) {
  const auto release_entry = [&](HeldEntry& own) {
    const MutexLock lock(own.mutex);
    return was_held ? release_after_reclaim(own) : own.release();
  };

  Release others_outcome = Release::released;
  for_each([&](RenewedEntry& renewed_entry) {
    if (&renewed_entry == &first_) return;
    if (Scheduler::is_background()) return renewed_entry.own.remove_async();
    Release outcome = Release::unavailable;
    try {
      outcome = release_entry(renewed_entry.own);
    } catch (const std::exception&) {
      // The outcome stays `unavailable`, even for std::bad_alloc.
    }
    if (outcome == Release::unavailable) renewed_entry.own.remove_async();
    others_outcome = worst(others_outcome, outcome);
  });
  if (!first_.own.is_needed.load()) return others_outcome;
  return worst(others_outcome, release_entry(first_.own));
}

}  // namespace memcachedlock::detail
