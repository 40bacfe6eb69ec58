#include "cli/reservations.hpp"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <mutex>
#include <utility>

#include "cli/listing.hpp"
#include "cli/show.hpp"

namespace memcachedlock::cli {

void Reservations::read(const MemcachedClient& client, std::span<LockStatus> locks,
                        const std::function<bool(const LockStatus&)>& is_needed) {
  std::vector<LockStatus*> ambiguous_locks;
  for (LockStatus& lock : locks) {
    if (lock.holders.size() > 1 && is_needed(lock)) ambiguous_locks.push_back(&lock);
  }
  std::mutex mutex;
  for_each_index(ambiguous_locks.size(), [&](std::size_t index) {
    LockStatus& lock = *ambiguous_locks[index];
    lock.reserved = false;
    std::vector<Participant> reserving = reserving_holders(client, lock);
    const std::lock_guard guard(mutex);
    by_item_[lock.item] = std::move(reserving);
    lock.reserved = of(lock).size() == lock.holders.size();
  });
}

bool Reservations::contains(const LockStatus& lock, const Participant& holder) const {
  const auto found = by_item_.find(lock.item);
  return found != by_item_.end() ? std::ranges::contains(found->second, holder) : lock.reserved;
}

std::vector<Participant> Reservations::of(const LockStatus& lock) const {
  std::vector<Participant> holders = lock.holders;
  std::erase_if(holders, [&](const Participant& holder) { return !contains(lock, holder); });
  return holders;
}

std::string format_details_with(const Reservations& reservations, const LockStatus& lock,
                                bool is_best_effort, bool use_color) {
  std::string text = format_details(lock, is_best_effort, use_color);
  const std::vector<Participant> reserving = reservations.of(lock);
  if (lock.reserved || reserving.empty()) return text;
  std::vector<std::string> names;
  names.reserve(reserving.size());
  // An empty status keeps the lock's owner and mode from being repeated after each name.
  for (const Participant& holder : reserving) names.push_back(format_holder({}, holder, 0));
  return fmt::format("{}{}by {} ({} of {} holders)\n", text,
                     colorize("reserved   ", Color::bold, use_color), fmt::join(names, ", "),
                     reserving.size(), lock.holders.size());
}

}  // namespace memcachedlock::cli
