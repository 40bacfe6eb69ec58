// Acquires a majority lock, whose key is replicated on three servers.
#pragma once

#include <bitset>
#include <cstddef>
#include <memory>
#include <optional>

#include "../acquire/key_acquire.hpp"
#include "../acquire/single_acquire.hpp"
#include "../lease/single_lease.hpp"

namespace memcachedlock::detail {

/// Acquires the replicas of a key in rank order, one SingleAcquire at a time, until it has a
/// quorum. Throws Unavailable if fewer than a quorum of the servers respond.
///
/// While waiting for a replica, the acquire holds only replicas of lower rank and does not renew
/// them, so clients cannot deadlock. It skips servers that are unreachable or still blocked by
/// their restart guard.
class MajorityAcquire final : public KeyAcquire {
 public:
  MajorityAcquire(const SharedSpec& spec, const OwnerId& owner, WaitContext& wait);
  ~MajorityAcquire() override;

  void abandon() noexcept override;
  [[nodiscard]] Server& server() const override { return *server_; }
  [[nodiscard]] RoutedLock blocking_lock() const override { return blocking_lock_; }

 private:
  using Ranks = std::bitset<max_replicas>;

  /// One pass over the replicas. If it ends without a quorum, another one follows.
  struct Round {
    Ranks untried = Ranks().set();
    /// The replicas that were released while waiting for one of higher rank.
    Ranks yielded = {};
    /// Whether the round is trying the yielded replicas once more, without waiting.
    bool is_reacquiring = false;
    bool has_waited = false;
    std::size_t unavailable = 0;
    Clock::time_point guarded_until = Clock::time_point::max();
  };

  std::optional<NextStep> advance(bool cancelled) override;
  void reset_after_fork() noexcept override;
  [[nodiscard]] const RoutedLock& routed_lock() const noexcept override { return lock_; }

  std::optional<NextStep> continue_round();
  std::optional<NextStep> step_replica();
  NextStep keep_waiting(NextStep next_step);
  std::optional<NextStep> begin_next_replica();
  std::optional<NextStep> finish();
  std::optional<NextStep> end_round();
  std::optional<NextStep> time_out();
  void end_replica() noexcept;
  void roll_back() noexcept;

  const RoutedLock lock_;
  const OwnerId& owner_;
  RoutedLock blocking_lock_;
  Server* server_;
  std::optional<Round> round_;
  Clock::time_point next_round_{};
  Replicas held_;

  // The state of the replica acquire that is in progress.
  std::optional<WaitContext> no_wait_context_;
  std::optional<SingleAcquire> replica_;
  std::size_t rank_ = 0;
  Clock::time_point replica_started_{};
  bool is_first_step_ = false;
};

}  // namespace memcachedlock::detail
