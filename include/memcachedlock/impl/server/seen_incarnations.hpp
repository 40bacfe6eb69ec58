// Tracks the memcached processes (incarnations) that a client has reached under one server name,
// and which of them may still be running. There can be several if the host name was repointed.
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

/// Keeps the last 8 memcached processes that are not known to have exited. A process has exited if
/// its address refuses connections or another process responds there. A timeout proves nothing,
/// because it may be caused by a network partition.
///
/// Thread-safe.
class SeenIncarnations {
 public:
  using Incarnations = std::vector<ServerIncarnation>;

  void note(const ServerIncarnation& incarnation) {
    constexpr std::size_t max_incarnations = 8;
    update([&](History& history) {
      std::erase_if(history.running, [&](const auto& candidate) {
        return candidate.address == incarnation.address;
      });
      if (history.running.size() == max_incarnations)
        history.running.erase(history.running.begin());
      history.running.push_back(incarnation);
      history.last = incarnation;
    });
  }
  void note_exited(const ServerIncarnation& incarnation) {
    update([&](History& history) { std::erase(history.running, incarnation); });
  }

  /// Returns the incarnation that the newest connection reached. Its address is empty if there has
  /// been no connection.
  [[nodiscard]] ServerIncarnation last() const {
    const auto history = current_history();
    return history ? history->last : ServerIncarnation();
  }
  [[nodiscard]] Incarnations running() const {
    const auto history = current_history();
    return history ? history->running : Incarnations();
  }
  /// Whether the memcached process `id` may still be running at an address other than the one that
  /// the newest connection reached.
  [[nodiscard]] bool may_run_at_other_address(std::uint64_t id) const {
    const auto history = current_history();
    return history &&
           std::ranges::any_of(history->running, [&](const ServerIncarnation& candidate) {
             return candidate.id == id && candidate != history->last;
           });
  }

 private:
  struct History {
    Incarnations running;
    ServerIncarnation last;
  };

  std::shared_ptr<const History> current_history() const {
    const MutexLock lock(atfork_mutex);
    return history_;
  }
  /// Applies the change by copy-on-write, because memory must not be allocated or freed under
  /// `atfork_mutex`.
  template <class HistoryMutator>
  void update(const HistoryMutator& mutate) {
    for (;;) {
      const auto old_history = current_history();
      History copy = old_history ? *old_history : History();
      mutate(copy);
      auto new_history = std::make_shared<const History>(std::move(copy));
      const MutexLock lock(atfork_mutex);
      if (history_ == old_history) return history_.swap(new_history);
    }
  }

  std::shared_ptr<const History> history_ MCL_GUARDED_BY(atfork_mutex);
};

}  // namespace memcachedlock::detail
