// Tracks which holds of a lease ask for background renewal, and for how long.
//
// A request ends with its hold, or an inner RLock that has returned would keep a hung with_zlock()
// call's key locked forever. Each `max_hold` counts from when its hold has all its keys, so that a
// set's wait cannot use it up, or from the last extend().
#pragma once

#include <atomic>
#include <chrono>
#include <cstddef>
#include <vector>

#include "../platform/clock.hpp"
#include "../platform/mutex.hpp"

namespace memcachedlock::detail {

/// What one hold with LockOptions::renew asks of its lease.
struct RenewalRequest {
  Clock::time_point since;
  std::chrono::milliseconds max_hold;  ///< Zero means no limit.
  bool is_inner = false;               ///< An enclosing hold already needed renewals.

  bool operator==(const RenewalRequest&) const = default;
};

/// The requests of a lease's active holds. The lease is renewed while there is a request. The
/// `max_hold` of the outermost request limits the renewals. That of an inner request does not,
/// because the enclosing hold needs a whole lease if the inner one ends in time. Thread safe.
class RenewalRequests {
 public:
  /// Keeps a reference to the lease duration.
  explicit RenewalRequests(const std::atomic<std::chrono::milliseconds>& lease_length)
      : lease_length_(lease_length) {}

  [[nodiscard]] bool is_empty() const noexcept { return is_empty_.load(); }
  /// Returns the time beyond which the lease must not be renewed, or time_point::max().
  [[nodiscard]] Clock::time_point limit() const noexcept { return limit_.load(); }
  /// Returns when an inner hold that is still active forfeits the lease, or time_point::max(). It
  /// gets at least one lease duration, because a lease that was granted is never shortened. The
  /// lease is then declared lost, because the outer hold would otherwise renew it for as long as
  /// the inner one hangs.
  [[nodiscard]] Clock::time_point inner_deadline() const noexcept { return inner_deadline_.load(); }

  /// Allocates memory only for a request with a `max_hold`.
  void add(RenewalRequest request);
  /// REQUIRES: `request` was added.
  void remove(RenewalRequest request) noexcept;
  /// Starts each `max_hold` over, and undoes lower_limit().
  void restart() noexcept;
  void lower_limit(Clock::time_point end) noexcept;
  /// Makes a replica of a majority lock follow the requests of the whole lock. A replica has no
  /// holds, so nothing else may modify its requests.
  void follow(const RenewalRequests& whole_lock) noexcept;

 private:
  void publish() noexcept MCL_REQUIRES(mutex_);

  const std::atomic<std::chrono::milliseconds>& lease_length_;
  mutable Mutex mutex_;
  std::size_t unlimited_count_ MCL_GUARDED_BY(mutex_) = 0;
  std::vector<RenewalRequest> limited_ MCL_GUARDED_BY(mutex_);
  Clock::time_point restarted_at_ MCL_GUARDED_BY(mutex_){};
  Clock::time_point lowered_limit_ MCL_GUARDED_BY(mutex_) = Clock::time_point::max();
  // These summarize the members above for readers that do not lock the mutex.
  std::atomic<bool> is_empty_{true};
  std::atomic<Clock::time_point> limit_{Clock::time_point::max()};
  std::atomic<Clock::time_point> inner_deadline_{Clock::time_point::max()};
};

}  // namespace memcachedlock::detail
