// The rules by which an acquire obtains two of the three replicas of a majority lock (PROTOCOL.md,
// "Rules of majorities"). MajorityAcquire carries out the decisions.
//
// A replica's *rank* is its index, from 0 to 2, and all clients try the replicas in that order.
#pragma once

#include <bit>
#include <bitset>
#include <cassert>
#include <optional>
#include <utility>

#include "quorum.hpp"

namespace memcachedlock::detail {

using Ranks = std::bitset<max_replicas>;

/// A *round* is one pass of an acquire over the replicas. It alternates between next_rank(), which
/// begins an attempt on one replica, and end_attempt(). In between, on_wait() is called whenever
/// the attempt has to wait.
///
/// A server that fails, for example by hanging until the network timeout, is skipped, because the
/// other two can still form a quorum. A replica that another client holds is waited for instead. An
/// attempt waits only while the round holds no later replica, so clients cannot deadlock.
///
/// The first round leaves out a lagging server. It uses that server after all if the other two
/// cannot form a quorum, because try_lock() would otherwise fail on a free key, or if its wait at
/// the last server is overdue or times out.
///
/// A blocked request never reaches on_wait(), so the 500 ms of Wait::overdue do not limit a hung
/// server. If the second server hangs, the round keeps rank 0 for a whole network timeout. The
/// acquire then reads the other servers' metadata and extends both replicas, and later calls skip
/// the hung server.
class MajorityRound {
 public:
  // The two ways to avoid a server differ on purpose. A batch skips a server whose restart guard is
  // closed, whereas a round asks that server, so that it learns when the guard ends. `lagging` is
  // the server that has recently been much slower than the others (choose_lagging_rank()).

  /// Returns the replica for which a set prepares its next batched request, which is the first
  /// unprepared one whose restart guard is open. A lagging server comes last. Calls
  /// `is_guarded(rank)` no more than necessary, because finding a guard open also fixes its length.
  template <class IsGuarded>
  [[nodiscard]] static std::optional<std::size_t> rank_to_prepare(
      Ranks prepared, std::optional<std::size_t> lagging, const IsGuarded& is_guarded) {
    std::optional<std::size_t> last_resort;
    for (std::size_t rank = 0; rank < max_replicas; ++rank) {
      if (prepared[rank] || is_guarded(rank)) continue;
      if (rank != lagging) return rank;
      last_resort = rank;
    }
    return last_resort;
  }

  /// Returns the replica that the first round of an acquire does not try unless it must. Later
  /// rounds leave out nothing, because a waiter could starve outside the order that all clients
  /// share. `lagging` must be nullopt if another server has a closed restart guard.
  [[nodiscard]] static std::optional<std::size_t> rank_to_leave_out(
      Ranks prepared, bool have_batches_found_quorum, std::optional<std::size_t> lagging) {
    // Asking a server that the batches have skipped would cost a set a round trip per key.
    if (have_batches_found_quorum && !prepared.all()) return highest(~prepared);
    return lowest(only(lagging) & ~prepared);
  }

  explicit MajorityRound(std::optional<std::size_t> left_out)
      : left_out_(left_out), untried_(~only(left_out)) {}

  /// Begins an attempt and returns its replica. Returns nullopt if the round has ended without a
  /// quorum, after which the acquire releases its replicas and starts another round. `valid` has
  /// the obtained replicas whose leases have not expired. REQUIRES: no attempt is in progress.
  [[nodiscard]] std::optional<std::size_t> next_rank(Ranks valid) {
    assert(!current_ && (valid & ~obtained_).none());
    if (left_out_ && !can_reach_quorum(valid)) restore_left_out(valid);

    // Starting a new round would give up the replica that this one has waited for, so other clients
    // could starve it. It first tries to get the released replicas back, without waiting.
    if (untried_.none() && may_wait_ && obtained_.any()) {
      untried_ = released_;
      may_wait_ = false;
    }

    current_ = lowest(untried_);
    untried_ &= ~only(current_);
    assert(!current_ || !may_wait_ || (valid >> *current_).none());
    return current_;
  }
  /// Returns the replica of the attempt. REQUIRES: an attempt is in progress.
  [[nodiscard]] std::size_t rank() const {
    assert(current_);
    return *current_;
  }
  /// Whether the attempt may wait for another holder.
  [[nodiscard]] bool may_wait() const { return may_wait_; }

  /// A wait is overdue once its attempt has lasted 500 ms.
  enum class Wait { brief, overdue };
  enum class WhileWaiting {
    keep_waiting,
    keep_waiting_until_overdue,  ///< Call on_wait() again at that time, if not earlier.
    release_replicas,            ///< Release all obtained replicas, and keep waiting.
    stop_waiting                 ///< End the attempt as `held_by_other`.
  };
  /// Decides what to do while the attempt waits. REQUIRES: an attempt is in progress.
  [[nodiscard]] WhileWaiting on_wait(Wait wait) {
    assert(current_);
    if (wait == Wait::overdue && has_alternative()) return WhileWaiting::stop_waiting;
    if (obtained_.none() || !may_wait_) return WhileWaiting::keep_waiting;
    if (wait == Wait::brief) return WhileWaiting::keep_waiting_until_overdue;

    // Another client probably holds the lock with this replica and one other. It needs ours as its
    // third, in order to survive a server failure.
    released_ |= std::exchange(obtained_, {});
    return WhileWaiting::release_replicas;
  }

  enum class Outcome {
    granted,
    held_by_other,  ///< The attempt could not wait, or could not wait any longer.
    guarded,        ///< The server's restart guard is closed.
    unavailable     ///< The server is down, has timed out or has an open circuit breaker.
  };
  enum class Verdict {
    try_next,
    has_quorum,
    time_out,      ///< The acquire gives up.
    lacks_servers  ///< The acquire throws, unless it retries outages or a server may have
                   ///< recovered.
  };
  /// Ends the attempt. Every verdict but `try_next` ends the round. `valid` is as for next_rank(),
  /// and includes a replica that was just granted. REQUIRES: an attempt is in progress.
  [[nodiscard]] Verdict end_attempt(Outcome outcome, Ranks valid) {
    // Trying the next server instead would let competing clients split the replicas, so that none
    // of them gets a quorum.
    const bool must_give_up = outcome == Outcome::held_by_other && may_wait_ && !has_alternative();
    obtained_[rank()] = outcome == Outcome::granted;
    if (outcome == Outcome::guarded) guarded_.set(rank());
    if (outcome == Outcome::unavailable) unavailable_.set(rank());
    current_.reset();

    if (must_give_up) return Verdict::time_out;
    if (unavailable_.count() > max_replicas - replicas_in_quorum) return Verdict::lacks_servers;
    return valid.count() >= replicas_in_quorum ? Verdict::has_quorum : Verdict::try_next;
  }

  [[nodiscard]] Ranks unavailable() const { return unavailable_; }
  /// Whether restart guards, along with any failed servers, have left too few replicas.
  [[nodiscard]] bool has_guard_cost_quorum() const {
    return guarded_.any() && (guarded_ | unavailable_).count() > max_replicas - replicas_in_quorum;
  }
  /// If so, the next round starts without a pause, because those replicas may be free now.
  [[nodiscard]] bool has_released_replicas() const { return released_.any(); }

 private:
  static Ranks only(std::optional<std::size_t> rank) { return rank ? Ranks().set(*rank) : Ranks(); }
  static std::optional<std::size_t> lowest(Ranks ranks) {
    if (ranks.none()) return std::nullopt;
    return static_cast<std::size_t>(std::countr_zero(ranks.to_ulong()));
  }
  static std::size_t highest(Ranks ranks) {
    return static_cast<std::size_t>(std::bit_width(ranks.to_ulong())) - 1;
  }

  /// An entry that is stranded on the last server must not block a key that is free on the others.
  [[nodiscard]] bool has_alternative() const { return left_out_ && rank() == max_replicas - 1; }
  [[nodiscard]] bool can_reach_quorum(Ranks valid) const {
    const Ranks to_reacquire = may_wait_ && valid.any() ? released_ : Ranks();
    return (valid | untried_ | to_reacquire).count() >= replicas_in_quorum;
  }
  /// Waiting for the replica while holding a later one would violate the lock order, so it then
  /// counts as released.
  void restore_left_out(Ranks valid) {
    const std::size_t rank = *std::exchange(left_out_, std::nullopt);
    (may_wait_ && (valid >> rank).any() ? released_ : untried_).set(rank);
  }

  std::optional<std::size_t> left_out_;  // Until the round needs that replica.
  Ranks untried_;
  std::optional<std::size_t> current_;
  Ranks obtained_;  // Granted and not released, although their leases may have expired.
  Ranks released_;
  Ranks guarded_;
  Ranks unavailable_;
  bool may_wait_ = true;  // False once the round is getting its released replicas back.
};

}  // namespace memcachedlock::detail
