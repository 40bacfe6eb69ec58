// Limits how many repairs of majority locks send requests to one server at a time.
#pragma once

#include <cstddef>
#include <functional>
#include <vector>

#include "../platform/mutex.hpp"
#include "../platform/process.hpp"
#include "../server/server.hpp"

namespace memcachedlock::detail {

/// Permits one step of a repair to send requests. A request occupies a pool thread, so without a
/// limit, a large set would start one thread per key. A repair that waits for a holder has no
/// permit between its steps, so it does not delay the others.
class RepairPermit {
 public:
  /// If the permit is not granted, `wake` is called once the steps in progress have finished.
  RepairPermit(Server& server, const std::function<void()>& wake)
      : steps_(server.state<PerProcess<Steps>>().get()) {
    const MutexLock lock(steps_.mutex);
    // New repairs must not keep the steps from finishing, or the waiters would starve.
    is_granted_ = steps_.waiters.empty() && steps_.running_count < max_running_steps;
    if (is_granted_) {
      ++steps_.running_count;
    } else {
      steps_.waiters.push_back(wake);
    }
  }
  /// Wakes all waiters, because any one of them may have been canceled.
  ~RepairPermit() {
    if (!is_granted_) return;
    std::vector<std::function<void()>> waiters;
    {
      const MutexLock lock(steps_.mutex);
      if (--steps_.running_count == 0) waiters.swap(steps_.waiters);
    }
    for (const auto& wake : waiters) wake();
  }
  RepairPermit(const RepairPermit&) = delete;
  RepairPermit& operator=(const RepairPermit&) = delete;

  [[nodiscard]] bool is_granted() const noexcept { return is_granted_; }

 private:
  static constexpr std::size_t max_running_steps = 8;

  struct Steps {
    Mutex mutex;
    std::size_t running_count MCL_GUARDED_BY(mutex) = 0;
    std::vector<std::function<void()>> waiters MCL_GUARDED_BY(mutex);
  };

  Steps& steps_;
  bool is_granted_ = false;
};

}  // namespace memcachedlock::detail
