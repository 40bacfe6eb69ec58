// The acquire of a key that three servers keep.
#pragma once

#include <bitset>
#include <cstddef>
#include <memory>
#include <optional>

#include "../acquire/key_acquire.hpp"
#include "../acquire/single_acquire.hpp"
#include "../lease/single_lease.hpp"

namespace memcachedlock::detail {

/// Acquires the replicas of a key by rank until it has a quorum, one SingleAcquire at a time.
/// Throws Unavailable if no quorum of the servers answers.
///
/// While it waits for a replica, it holds only replicas of lower rank, and does not renew them. So
/// clients can't deadlock. It skips servers that do not answer, or grant no locks yet after a
/// restart.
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
    Ranks to_ask = Ranks().set();
    Ranks yielded = {};           ///< replicas that were given back during the wait for a later one
    bool is_reacquiring = false;  ///< those are asked for once more, without waiting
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

  // The acquire of one replica.
  std::optional<WaitContext> without_waiting_;
  std::optional<SingleAcquire> replica_;
  std::size_t rank_ = 0;
  Clock::time_point replica_began_{};
  bool is_first_step_ = false;
};

}  // namespace memcachedlock::detail
