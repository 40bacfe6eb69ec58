// The lease of a key that three servers keep. A client holds it while it holds it at two of them.
#pragma once

#include <array>
#include <chrono>
#include <cstddef>
#include <map>
#include <memory>
#include <optional>

#include "../acquire/async_driver.hpp"
#include "../lease/key_lease.hpp"
#include "../platform/mutex.hpp"

namespace memcachedlock::detail {

/// Returns until when the leases of a quorum of the replicas run.
[[nodiscard]] Clock::time_point quorum_end(const Replicas& replicas);

/// A KeyLease of up to three replicas. Only readers have a quorum at the same moment: two quorums
/// share a replica, and a writer is alone in it.
///
/// If the lease is renewed, background threads also acquire the replicas that it lacks.
class MajorityLease final : public KeyLease {
 public:
  /// Reads the fencing tokens of the replicas. The caller checks is_held() after that. So the
  /// holder has the tokens of a quorum, even if the process was stopped in between.
  MajorityLease(RoutedLock lock, Replicas replicas);

  /// Always throws InvalidKey, because there is a token for each server.
  [[nodiscard]] FencingToken only_token() const override;
  /// Returns the tokens of the acquire, each under the name of its replica. Two holders have at
  /// least one replica in common, and the later holder has the higher token there.
  [[nodiscard]] std::map<std::string, FencingToken> fencing_tokens() const override;
  [[nodiscard]] Clock::time_point valid_until() const override;
  void start_renewal() override;
  [[nodiscard]] Replicas begin_extension(ExtendReason reason) override;
  [[nodiscard]] Replicas begin_release() noexcept override;
  [[nodiscard]] Release end_release(const ReplicaOutcomes& outcomes) noexcept override;
  void remove_async() noexcept override;

 private:
  class Repair;

  [[nodiscard]] std::chrono::milliseconds last_lease_length() const override {
    return spec().options.timeout;
  }
  [[nodiscard]] Clock::time_point first_check() const override;
  std::optional<Clock::time_point> watch() override;

  [[nodiscard]] Replicas replicas() const;
  /// Ends the lease, and returns its replicas.
  [[nodiscard]] Replicas end() noexcept;
  [[nodiscard]] bool needs_repair(std::size_t rank);
  void start_repairs();
  void cancel_repairs() noexcept;
  /// Adds a replica that a Repair has acquired. Returns false if the lease is not held any more.
  [[nodiscard]] bool add(std::size_t rank, const std::shared_ptr<SingleLease>& replica);

  std::array<FencingToken, max_replicas> tokens_{};
  bool was_held_at_release_ = false;  // used by the one release
  mutable Mutex mutex_{Mutex::majority};
  Replicas replicas_ MCL_GUARDED_BY(mutex_);
  mutable Clock::time_point promised_until_ MCL_GUARDED_BY(mutex_){};  // by valid_until()
  std::array<std::weak_ptr<AsyncDriver>, max_replicas> repairs_ MCL_GUARDED_BY(mutex_);
  std::array<Clock::time_point, max_replicas> missing_since_ MCL_GUARDED_BY(mutex_){};
};

}  // namespace memcachedlock::detail
