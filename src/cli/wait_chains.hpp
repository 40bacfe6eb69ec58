// Finds out which holders are themselves waiting, so that `top` can show the root cause first.
#pragma once

#include <span>
#include <unordered_set>
#include <vector>

#include "memcachedlock/detail/awaited_items.hpp"
#include "memcachedlock/inspect.hpp"

namespace memcachedlock::cli {

struct ChainedHolder {
  const LockStatus* lock = nullptr;
  const Participant* holder = nullptr;
  const LockStatus* waits_for = nullptr;  ///< Null if the holder waits for nothing.
  bool is_reserved = false;
};

using ReservingHolders = std::unordered_set<const Participant*>;

/// Returns the holders of `locks` in the order in which an operator should examine them: stuck
/// chains, and then contended or overdue locks, the longest hold leading. Each holder follows those
/// that it waits for.
std::vector<ChainedHolder> root_causes_first(std::span<const LockStatus* const> locks,
                                             const ReservingHolders& reserving,
                                             const detail::AwaitedItems& awaited_items);

}  // namespace memcachedlock::cli
