// The addresses at which a server was reached.
#pragma once

#include <atomic>
#include <cstddef>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "platform/kept_over_fork.hpp"

namespace memcachedlock::detail {

/// Keeps the last 8 addresses, each once.
///
/// Thread safe.
class SeenAddresses {
 public:
  void note(const std::string& address) {
    constexpr std::size_t most = 8;
    std::shared_ptr<const Addresses> before;
    Addresses changed;
    do {
      before = known();
      changed = before ? *before : Addresses();
      if (std::erase(changed, address) == 0 && changed.size() == most) {
        changed.erase(changed.begin());
      }
      changed.push_back(address);
    } while (!replace(before, std::make_shared<const Addresses>(std::move(changed))));
    if (before && before->back() != address) moves_.fetch_add(1);
  }
  /// How often the server was reached at another address than the time before.
  [[nodiscard]] unsigned moves() const noexcept { return moves_.load(std::memory_order_relaxed); }
  /// Returns the addresses, the latest one last.
  [[nodiscard]] std::vector<std::string> all() const {
    const auto now = known();
    return now ? *now : Addresses();
  }
  /// Returns the latest address; empty if there was none.
  [[nodiscard]] std::string last() const {
    const auto now = known();
    return now ? now->back() : std::string();
  }

 private:
  using Addresses = std::vector<std::string>;

  std::shared_ptr<const Addresses> known() const {
    const MutexLock lock(kept_over_fork);
    return all_;
  }
  /// Returns false if another thread has changed the addresses. `next` then holds the former ones,
  /// because no memory may be freed under the mutex.
  bool replace(const std::shared_ptr<const Addresses>& before,
               std::shared_ptr<const Addresses> next) {
    const MutexLock lock(kept_over_fork);
    if (all_ != before) return false;
    all_.swap(next);
    return true;
  }

  std::atomic<unsigned> moves_{0};
  std::shared_ptr<const Addresses> all_ MCL_GUARDED_BY(kept_over_fork);
};

}  // namespace memcachedlock::detail
