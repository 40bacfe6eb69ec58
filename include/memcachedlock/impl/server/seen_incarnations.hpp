// Tracks the addresses at which a client has reached a server, and which of the server's earlier
// incarnations may still be running.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "../platform/atfork_mutex.hpp"

namespace memcachedlock::detail {

/// One run of a memcached process, at one address.
struct ServerIncarnation {
  std::string address;
  std::uint64_t id = 0;  ///< ClockReading::incarnation()

  friend bool operator==(const ServerIncarnation&, const ServerIncarnation&) = default;
};

/// Keeps the last 8 incarnations that are not known to have exited. An incarnation has exited if
/// its address refuses connections or is served by another incarnation. A timeout proves nothing,
/// because the address may only be partitioned from us.
///
/// Thread-safe.
class SeenIncarnations {
 public:
  using Incarnations = std::vector<ServerIncarnation>;

  void note(const ServerIncarnation& incarnation) {
    constexpr std::size_t max_tracked = 8;
    change([&](Seen& seen) {
      std::erase_if(seen.running, [&](const auto& candidate) {
        return candidate.address == incarnation.address;
      });
      if (seen.running.size() == max_tracked) seen.running.erase(seen.running.begin());
      seen.running.push_back(incarnation);
      seen.last = incarnation;
    });
  }
  void note_end(const ServerIncarnation& incarnation) {
    change([&](Seen& seen) { std::erase(seen.running, incarnation); });
  }

  /// Returns the incarnation that the newest connection reached. Its address is empty if there has
  /// been no connection.
  [[nodiscard]] ServerIncarnation last() const {
    const auto seen = known();
    return seen ? seen->last : ServerIncarnation();
  }
  [[nodiscard]] Incarnations running() const {
    const auto seen = known();
    return seen ? seen->running : Incarnations();
  }
  /// Whether the incarnation `id` may still be running at an address other than that of last().
  [[nodiscard]] bool may_run_elsewhere(std::uint64_t id) const {
    const auto seen = known();
    return seen && std::ranges::any_of(seen->running, [&](const ServerIncarnation& candidate) {
             return candidate.id == id && candidate != seen->last;
           });
  }

 private:
  struct Seen {
    Incarnations running;
    ServerIncarnation last;
  };

  std::shared_ptr<const Seen> known() const {
    const MutexLock lock(atfork_mutex);
    return seen_;
  }
  /// Applies the change by copy-on-write, because memory must not be allocated or freed under
  /// `atfork_mutex`.
  template <class Change>
  void change(const Change& apply) {
    for (;;) {
      const auto before = known();
      Seen copy = before ? *before : Seen();
      apply(copy);
      auto next = std::make_shared<const Seen>(std::move(copy));
      const MutexLock lock(atfork_mutex);
      if (seen_ == before) return seen_.swap(next);
    }
  }

  std::shared_ptr<const Seen> seen_ MCL_GUARDED_BY(atfork_mutex);
};

}  // namespace memcachedlock::detail
