// Extends or releases several holdings together. Those of one server share round trips.
#include <algorithm>
#include <atomic>
#include <exception>
#include <memory>
#include <utility>

#include "base/event_buffer.hpp"
#include "base/parallel.hpp"
#include "base/text.hpp"
#include "entry/cleanup_queue.hpp"
#include "entry/lock_item.hpp"
#include "entry/removal.hpp"
#include "lease/single_lease.hpp"
#include "memcachedlock/error.hpp"
#include "platform/process.hpp"
#include "platform/thread_guards.hpp"
#include "waiting/local_queue.hpp"

namespace memcachedlock::detail {

namespace {

using std::chrono::milliseconds;

}  // namespace

/// What is done for holdings at one server. All threads pass them in the same order, so that they
/// can lock the mutexes of several without a deadlock.
struct SingleLease::Together {
  using Shared = std::shared_ptr<SingleLease>;

  static void extend(const std::vector<Shared>& all, milliseconds lease,
                     std::atomic<bool>& extended);
  static void release(std::span<const Shared> all, std::span<std::size_t> group,
                      std::span<Release> outcomes, bool may_keep, bool awaits) noexcept;

 private:
  /// Locks the mutexes of the first entries, for requests that they share.
  class Locked {
   public:
    explicit Locked(std::span<SingleLease* const> all) MCL_NO_ANALYSIS : all_(all) {
      for (SingleLease* one : all_) one->entries_.first().own.mutex.lock();
    }
    ~Locked() MCL_NO_ANALYSIS {
      for (SingleLease* one : all_) one->entries_.first().own.mutex.unlock();
    }
    Locked(const Locked&) = delete;
    Locked& operator=(const Locked&) = delete;

   private:
    const std::span<SingleLease* const> all_;
  };

  static void extend_at_once(std::span<const Shared> all, milliseconds lease,
                             std::atomic<bool>& extended);
  /// Whether the release of `one` may share requests. One that waits for no answer may not.
  [[nodiscard]] static bool may_share(SingleLease& one, bool awaits);
  static std::vector<Leaving> leave(std::span<SingleLease* const> all, bool may_keep);
  static void keep(std::span<SingleLease* const> all, std::span<Leaving> leaving);
  static void remove(std::span<SingleLease* const> all, std::span<Leaving> leaving) MCL_NO_ANALYSIS;
};

bool SingleLease::extend_together(const std::vector<std::shared_ptr<SingleLease>>& all,
                                  milliseconds lease) {
  if (all.empty()) return true;
  // In a forked child, the mutexes of the parent's holdings may stay locked for ever.
  const auto are_ours = [&] {
    return std::all_of(all.begin(), all.end(),
                       [](const auto& one) { return one->generation_ == process_generation(); });
  };
  if (!are_ours()) return false;
  GroupedBy<Server, std::shared_ptr<SingleLease>> by_server;
  for (const auto& one : all) group_of(one->lock_at().server(), by_server).push_back(one);
  std::atomic<bool> extended{true};
  try {
    in_parallel_or_throw(by_server, [&](const auto& at_server) {
      Together::extend(at_server.second, lease, extended);
    });
  } catch (const std::exception&) {
    if (extended && are_ours()) throw;  // a loss counts more than an error
  }
  return extended && are_ours();  // an observer may have forked
}

/// Holdings with one entry share requests. Those at several servers, or with a longer lease than
/// before, follow one by one, because they may have to wait for another server.
void SingleLease::Together::extend(const std::vector<Shared>& all, milliseconds lease,
                                   std::atomic<bool>& extended) {
  std::vector<Shared> together;
  std::vector<Shared> alone;
  for (const Shared& one : all) {
    const bool is_plain =
        one->entries_.is_single() && lease <= one->entries_.first().own.lease.load();
    (is_plain ? together : alone).push_back(one);
  }
  for_each_part(together, Server::max_locks,
                [&](const auto part) { extend_at_once(part, lease, extended); });
  std::exception_ptr failure;  // an error of one holding does not stop the others
  for (const Shared& one : alone) {
    try {
      if (!one->extend(lease)) extended = false;
    } catch (const Error&) {
      failure = std::current_exception();
    }
  }
  if (failure) std::rethrow_exception(failure);
}

void SingleLease::Together::extend_at_once(std::span<const Shared> all, milliseconds lease,
                                           std::atomic<bool>& extended) {
  const EventBuffer late;
  std::vector<SingleLease*> holdings;
  std::vector<Renewal> renewals;
  std::vector<Renewal*> open;
  renewals.reserve(all.size());
  for (const Shared& one : all) holdings.push_back(one.get());
  {
    // A release changes the state before it locks the entry. So it either is seen here, or waits.
    const Locked locked(holdings);
    for (SingleLease* one : holdings) {
      RenewedEntry& first = one->entries_.first();
      renewals.push_back(
          {&first, LeaseRenewal(first.own, std::max(lease, first.own.lease.load()), false)});
      if (one->owns()) open.push_back(&renewals.back());
    }
    renew_together(std::move(open), Server::longest, max_tries);
  }
  for (std::size_t at = 0; at < all.size(); ++at) {
    if (renewals[at].outcome == Renewed::done) {
      all[at]->announce_extension();
    } else if (!all[at]->extend(lease)) {  // finds the loss, or sends the further requests
      extended = false;
    }
  }
}

void SingleLease::release_together(std::span<const std::shared_ptr<SingleLease>> all,
                                   std::span<Release> outcomes, bool may_keep,
                                   bool awaits) noexcept {
  const KeepErrno unchanged;
  GroupedBy<Server, std::size_t> by_server;
  try {
    for (std::size_t at = 0; at < all.size(); ++at) {
      if (all[at]) group_of(all[at]->lock_at().server(), by_server).push_back(at);
    }
    in_parallel(by_server, [&](auto& at_server) {
      auto& [server, group] = at_server;
      Together::release(all, group, outcomes, may_keep,
                        awaits || !may_defer_check(*server, group.size()));
    });
  } catch (const std::exception&) {  // no memory
    for (std::size_t at = 0; at < all.size(); ++at) {
      if (all[at]) outcomes[at] = all[at]->leave(may_keep, awaits).outcome;
    }
  }
}

bool SingleLease::Together::may_share(SingleLease& one, bool awaits) {
  if (one.generation_ != process_generation() || !one.entries_.is_single()) return false;
  if (one.state_.load() != State::held || !one.owns()) return false;
  if (one.left_to_keep().count() > 0) return true;
  HeldEntry& own = one.entries_.first().own;
  const MutexLock lock(own.mutex);
  if (!awaits && own.may_send_release()) return false;
  return own.is_alone() && !LocalQueue::has(one.spec());
}

void SingleLease::Together::release(std::span<const Shared> all, std::span<std::size_t> group,
                                    std::span<Release> outcomes, bool may_keep,
                                    bool awaits) noexcept {
  // If one request is not answered, the others fail without one.
  const FailFastScope scope(Clock::now(), QueueKind::one_thread);
  const auto note = [&](std::size_t at, const Leaving& its) {
    outcomes[at] = its.outcome;
    if (its.failure.empty()) return;
    for (const std::size_t other : group) {  // so that they don't wait for a renewal either
      if (!all[other]->is_kept_.load()) all[other]->entries_.stop();
    }
  };
  const auto release_one = [&](std::size_t at) { note(at, all[at]->leave(may_keep, awaits)); };
  // One or two are released one by one, which takes no longer and shows how each ended.
  constexpr std::size_t few = 2;
  // Stable, because all threads lock several mutexes in this order.
  const auto alone =
      group.size() > few
          ? std::stable_partition(group.begin(), group.end(),
                                  [&](std::size_t at) { return may_share(*all[at], awaits); })
          : group.begin();
  std::for_each(alone, group.end(), release_one);
  const std::span sharing(group.begin(), alone);
  for_each_part(sharing, Server::max_locks, [&](const auto part) {
    try {
      std::vector<SingleLease*> holdings;
      for (const std::size_t at : part) holdings.push_back(all[at].get());
      const std::vector<Leaving> leaving = leave(holdings, may_keep);
      for (std::size_t at = 0; at < part.size(); ++at) note(part[at], leaving[at]);
    } catch (const std::exception&) {  // no memory, and none has left
      std::for_each(part.begin(), part.end(), release_one);
    }
  });
}

/// Throws only if there is no memory, and before any lock is released.
std::vector<SingleLease::Leaving> SingleLease::Together::leave(std::span<SingleLease* const> all,
                                                               bool may_keep) {
  const EventBuffer late;
  std::vector<Leaving> leaving(all.size());
  for (std::size_t at = 0; at < all.size(); ++at) {
    const MutexLock lock(all[at]->mutex_);
    leaving[at] = all[at]->begin_release(may_keep);
  }
  const auto keeps = [](const Leaving& its) { return its.keeps; };
  if (std::any_of(leaving.begin(), leaving.end(), keeps)) keep(all, leaving);
  if (!std::all_of(leaving.begin(), leaving.end(), keeps)) remove(all, leaving);
  for (std::size_t at = 0; at < all.size(); ++at) {
    const MutexLock lock(all[at]->mutex_);
    all[at]->end_release(leaving[at]);
  }
  for (std::size_t at = 0; at < all.size(); ++at) all[at]->report(leaving[at]);
  return leaving;
}

/// Reserves the keys that are kept for LockOptions::at_least.
void SingleLease::Together::keep(std::span<SingleLease* const> all, std::span<Leaving> leaving) {
  std::vector<Renewal> renewals;
  std::vector<std::size_t> whose;
  std::string failure;
  try {
    renewals.reserve(all.size());
    whose.reserve(all.size());
    std::vector<Renewal*> open;
    open.reserve(all.size());
    for (std::size_t at = 0; at < all.size(); ++at) {
      if (!leaving[at].keeps) continue;
      RenewedEntry& first = all[at]->entries_.first();
      renewals.push_back({&first, LeaseRenewal(first.own, all[at]->lease_to_keep(), true)});
      whose.push_back(at);
      open.push_back(&renewals.back());
    }
    const Locked locked(all);
    renew_together(std::move(open), Server::longest, max_tries);
  } catch (const std::exception& error) {  // also if there is no memory
    failure = text_of([&] { return error.what(); });
  }
  for (Leaving& its : leaving) {
    if (!its.keeps) continue;
    its.outcome = Release::unavailable;  // until the outcome is known
    its.failure = text_of([&] { return failure; });
  }
  for (std::size_t index = 0; index < whose.size(); ++index) {
    const Renewal& renewal = renewals[index];
    Leaving& its = leaving[whose[index]];
    if (renewal.outcome == Renewed::done) its.outcome = Release::released;
    if (renewal.outcome == Renewed::lost) its.outcome = Release::lost;
    if (its.outcome != Release::unavailable) {
      its.failure.clear();
    } else if (failure.empty()) {
      its.failure = text_of([&] { return renewal.why_crowded(); });
    }
  }
}

/// Removes the other entries. Their records are read first, because after the removal a missing
/// record does not show whether the lock was still held. Records with entries of others follow one
/// by one.
void SingleLease::Together::remove(std::span<SingleLease* const> all, std::span<Leaving> leaving) {
  const Locked locked(all);
  const auto own = [&](std::size_t at) -> HeldEntry& { return all[at]->entries_.first().own; };
  Server& server = all.front()->lock_at().server();
  for (Leaving& its : leaving) {
    if (!its.keeps) its.outcome = Release::unavailable;  // until the outcome is known
  }
  std::string failure;
  try {
    std::vector<std::size_t> whose;
    std::vector<Key> keys;
    for (std::size_t at = 0; at < all.size(); ++at) {
      if (leaving[at].keeps) continue;
      whose.push_back(at);
      keys.push_back(all[at]->spec().key);
    }
    const std::vector<Snapshot> before = server.read_all(keys);
    std::vector<Server::Write> requests;
    std::vector<std::size_t> asked;
    std::vector<std::size_t> changed;
    for (std::size_t index = 0; index < whose.size(); ++index) {
      const std::size_t at = whose[index];
      auto record = record_in(before[index].lock);
      if (!record || !record->includes(own(at).acquisition_id)) {  // removed by another
        leaving[at].outcome = Release::lost;
        continue;
      }
      own(at).record = *std::move(record);
      own(at).cas = before[index].lock->cas;
      (own(at).is_alone() ? asked : changed).push_back(at);
    }
    for (const std::size_t at : asked) {
      requests.push_back(
          {.key = &own(at).lock->key, .how = Server::How::remove, .cas = own(at).cas});
    }
    std::vector<Snapshot> after;
    if (!requests.empty()) after = server.write_and_read_all(requests);
    for (std::size_t index = 0; index < asked.size(); ++index) {
      const std::size_t at = asked[index];
      auto record = record_in(after[index].lock);
      if (record && record->includes(own(at).acquisition_id)) {
        own(at).record = *std::move(record);
        own(at).cas = after[index].lock->cas;
        changed.push_back(at);
        continue;
      }
      const bool is_ours = server.has_kept_memory_since(after[index], own(at).since);
      leaving[at].outcome = is_ours ? Release::released : Release::lost;
      all[at]->spec().history.note_others_wrote(own(at).lock.item_hash(), false);
    }
    // After an error the rest is not tried, because each would wait as long.
    for (const std::size_t at : changed) leaving[at].outcome = own(at).leave();
  } catch (const std::exception& error) {  // also if there is no memory
    failure = text_of([&] { return error.what(); });
  }
  for (Leaving& its : leaving) {
    if (!its.keeps && its.outcome == Release::unavailable) {
      its.failure = text_of([&] { return failure; });
    }
  }
}

}  // namespace memcachedlock::detail
