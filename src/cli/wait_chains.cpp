#include "cli/wait_chains.hpp"

#include <algorithm>
#include <chrono>
#include <functional>
#include <map>
#include <string_view>
#include <tuple>
#include <unordered_map>
#include <utility>

#include "memcachedlock/detail/process_id.hpp"

namespace memcachedlock::cli {

namespace {

using Chains = std::unordered_map<const LockStatus*, std::vector<ChainedHolder>>;

/// Returns the hold time of the first running holder, or of the first one if all have finished.
std::chrono::milliseconds hold_time(const LockStatus& lock, const ReservingHolders& reserving) {
  const auto running = std::ranges::find_if(
      lock.holders, [&](const Participant& holder) { return !reserving.contains(&holder); });
  return (running != lock.holders.end() ? running->held_for : lock.held_for)
      .value_or(std::chrono::milliseconds(0));
}

bool is_long(std::chrono::milliseconds held_for) { return held_for >= std::chrono::seconds(1); }

/// Waiters in the holder's own process are not in the queue, so an unusually long hold may be the
/// only sign that they are stuck.
bool needs_attention(const LockStatus& lock, std::chrono::milliseconds held_for) {
  const bool is_overdue = !lock.reserved && lock.usual_hold.count() != 0 && is_long(held_for) &&
                          held_for > 10 * lock.usual_hold;
  return is_overdue || !lock.waiters.empty();
}

std::pair<std::string_view, int> thread_of(const Participant& participant) {
  return {detail::process_id_of(participant.acquisition_id()), participant.thread};
}

/// A queue names only one thread per process, and none of the holder's own process. The other
/// threads are in `awaited_items`, provided that they have waited long enough to publish their
/// waits.
Chains find_chains(std::span<const LockStatus* const> locks, const ReservingHolders& reserving,
                   const detail::AwaitedItems& awaited_items) {
  std::map<std::pair<std::string_view, int>, const LockStatus*> by_waiting_thread;
  std::unordered_map<std::string_view, const LockStatus*> by_item;
  for (const LockStatus* const lock : locks) {
    by_item.emplace(lock->item, lock);
    for (const Participant& waiter : lock->waiters)
      by_waiting_thread.emplace(thread_of(waiter), lock);
  }
  const auto awaited_by = [&](const Participant& holder) {
    const auto published = awaited_items.find(holder.acquisition_id());
    return published != awaited_items.end() ? by_item[published->second]
                                            : by_waiting_thread[thread_of(holder)];
  };

  Chains chains;
  for (const LockStatus* const lock : locks) {
    std::vector<ChainedHolder>& holders = chains[lock];
    for (const Participant& holder : lock->holders) {
      const bool is_reserved = reserving.contains(&holder);
      holders.push_back({lock, &holder, is_reserved ? nullptr : awaited_by(holder), is_reserved});
    }
    std::ranges::stable_partition(holders, std::logical_not(), &ChainedHolder::waits_for);
  }
  return chains;
}

/// Moves the holders of `lock` from `chains` to `rows`, each after those that it waits for.
void move_to_rows(const LockStatus* lock, Chains& chains, std::vector<ChainedHolder>& rows) {
  const auto node = chains.extract(lock);
  if (!node) return;
  for (const ChainedHolder& holder : node.mapped()) {
    move_to_rows(holder.waits_for, chains, rows);
    rows.push_back(holder);
  }
}

}  // namespace

std::vector<ChainedHolder> root_causes_first(std::span<const LockStatus* const> locks,
                                             const ReservingHolders& reserving,
                                             const detail::AwaitedItems& awaited_items) {
  Chains chains = find_chains(locks, reserving, awaited_items);
  std::vector<const LockStatus*> sorted(locks.begin(), locks.end());
  std::ranges::stable_sort(sorted, std::greater(), [&](const LockStatus* lock) {
    const auto held_for = hold_time(*lock, reserving);
    const bool is_blocked = is_long(held_for) && chains.at(lock).back().waits_for != nullptr;
    return std::tuple(is_blocked, needs_attention(*lock, held_for), held_for);
  });
  std::vector<ChainedHolder> rows;
  for (const LockStatus* const lock : sorted) move_to_rows(lock, chains, rows);
  return rows;
}

}  // namespace memcachedlock::cli
