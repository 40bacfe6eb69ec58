// Tells reservations from running holders. LockStatus::reserved describes only the first holder,
// whereas the tool calls a lock reserved only if all of its holders have finished.
#pragma once

#include <functional>
#include <map>
#include <span>
#include <string>
#include <vector>

#include "memcachedlock/inspect.hpp"

namespace memcachedlock::cli {

/// The holders of some locks that have finished and keep a reservation.
class Reservations {
 public:
  /// Reads the locks that have several holders again, and corrects their `reserved`. If a request
  /// fails, throws after all others have finished, and the holders of that lock count as running.
  void read(
      const MemcachedClient& client, std::span<LockStatus> locks,
      const std::function<bool(const LockStatus&)>& is_needed = [](auto&) { return true; });

  [[nodiscard]] bool contains(const LockStatus& lock, const Participant& holder) const;
  /// Returns the lock's holders that are reservations.
  [[nodiscard]] std::vector<Participant> of(const LockStatus& lock) const;

 private:
  std::map<std::string, std::vector<Participant>> by_item_;
};

/// Like format_details(), but also names the reservations of a lock that has running holders too.
std::string format_details_with(const Reservations& reservations, const LockStatus& lock,
                                bool is_best_effort, bool use_color);

}  // namespace memcachedlock::cli
