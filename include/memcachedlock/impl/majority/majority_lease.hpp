// The lease of a majority lock. Its key is replicated on three servers, and a client holds the lock
// while it holds at least two of these *replicas* (a *quorum*). A replica's index is its *rank*.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <map>
#include <memory>
#include <optional>

#include "../acquire/async_driver.hpp"
#include "../lease/key_lease.hpp"
#include "../platform/mutex.hpp"

namespace memcachedlock::detail {

/// A KeyLease that consists of up to three per-server leases (replicas). Any two majorities have a
/// server in common, and a writer holds the key exclusively at each of its servers, so no other
/// client can have a majority while a writer does.
///
/// If the lease is renewed automatically, background threads also acquire any missing replicas.
class MajorityLease final : public KeyLease {
 public:
  /// Captures the fencing tokens of the replicas. The caller must check is_held() afterward, which
  /// guarantees that the tokens cover a quorum even if the process was paused during construction.
  MajorityLease(const RoutedLock& lock, Replicas replicas);

  /// Always throws InvalidKey, because there is a token for each server.
  [[nodiscard]] FencingToken single_fencing_token() const override;
  /// Returns the fencing tokens captured at acquisition, keyed by replica name. Any two holders
  /// have at least one replica in common, and the later holder has the higher token for it.
  [[nodiscard]] std::map<std::string, FencingToken> fencing_tokens() const override;
  [[nodiscard]] Clock::time_point valid_until() const override;
  [[nodiscard]] Clock::duration round_trip_allowance() const override;
  void start_renewal() override;
  [[nodiscard]] Replicas begin_extension(ExtendReason reason) override;
  [[nodiscard]] Substitute substitute_for(const Server& failed) const override;
  [[nodiscard]] Replicas begin_release() noexcept override;
  [[nodiscard]] Release end_release(const ReplicaOutcomes& outcomes) noexcept override;
  void remove_async() noexcept override;

 private:
  class Repair;

  [[nodiscard]] Clock::time_point next_watchdog_check() const override;
  std::optional<Clock::time_point> on_watchdog_check() override;

  [[nodiscard]] Replicas replicas() const;
  /// Ends the lease, and returns its replicas.
  [[nodiscard]] Replicas end_and_take_replicas() noexcept;
  [[nodiscard]] bool needs_repair(std::size_t rank);
  void start_repairs();
  void cancel_repairs() noexcept;
  /// Adds the lease that a background Repair has acquired at a missing server. Returns false if the
  /// lease is not held any more.
  [[nodiscard]] bool add(std::size_t rank, const std::shared_ptr<SingleLease>& replica);

  std::array<FencingToken, max_replicas> fencing_tokens_{};
  // Passed from begin_release() to end_release(). It needs no mutex, because a lease is released
  // only once.
  bool was_held_at_release_ = false;
  // Until when extend() may wait for the current repair of a replica. A failed attempt resets it.
  std::array<std::atomic<Clock::time_point>, max_replicas> repair_awaited_until_{};
  mutable Mutex mutex_{Mutex::majority};
  Replicas replicas_ MCL_GUARDED_BY(mutex_);
  // The latest time that valid_until() has ever returned.
  mutable Clock::time_point latest_reported_expiry_ MCL_GUARDED_BY(mutex_){};
  std::array<std::weak_ptr<AsyncDriver>, max_replicas> repair_drivers_ MCL_GUARDED_BY(mutex_);
  std::array<Clock::time_point, max_replicas> replica_missing_since_ MCL_GUARDED_BY(mutex_){};
};

}  // namespace memcachedlock::detail
