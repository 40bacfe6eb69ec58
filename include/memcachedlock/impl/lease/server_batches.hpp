// Groups the requests for several leases by server, for an extension or a release.
//
// A *replica* is a key's lease at one server. An ordinary lock has one and a majority lock up to
// three. A replica's *rank* is its index, which is also the order in which clients acquire them.
#pragma once

#include <algorithm>
#include <array>
#include <cassert>
#include <memory>
#include <optional>
#include <span>
#include <tuple>
#include <utility>
#include <vector>

#include "../base/parallel.hpp"
#include "../base/small_array.hpp"
#include "../cluster/lagging_replica.hpp"
#include "../platform/thread_guards.hpp"
#include "single_lease.hpp"

namespace memcachedlock::detail {

/// The leases of one or more keys, in key order. Null pointers are skipped.
using KeyLeases = std::span<const std::shared_ptr<KeyLease>>;

/// An operation that makes one `Call` for each key at each server that holds it. Calls with the
/// same server, rank (replica index) and role form a batch. Clients acquire a majority lock from
/// rank 0 upward, so higher ranks are sent first: a waiter that gets rank 0 of a released lock then
/// finds the other ranks already free. A lagging server comes last, so that waiters that avoid
/// it can proceed on the other two. The caller still waits for it. Within a batch the calls
/// stay in key order, which is the order in which all threads lock entry mutexes.
///
/// Does not allocate for a single key. Not thread safe.
template <class Call>
class ServerBatches {
 public:
  ServerBatches(const ServerBatches&) = delete;
  ServerBatches& operator=(const ServerBatches&) = delete;

  /// Sends all remaining batches. Batches of the same role and rank are sent in parallel, so that a
  /// slow server does not delay the others.
  void run() noexcept {
    const NoCancellation no_cancellation;
    while (!unsent_calls_.empty()) {
      const auto has_next_batch_of_stage = [this, stage = stage_of(unsent_calls_.front())] {
        return !unsent_calls_.empty() && stage_of(unsent_calls_.front()) == stage;
      };
      const auto first_batch_of_stage = take_batch();
      if (!has_next_batch_of_stage()) {
        send_batch(first_batch_of_stage);
        continue;
      }
      const auto calls_after_first_batch = unsent_calls_;
      try {
        std::vector batches{first_batch_of_stage};
        while (has_next_batch_of_stage()) batches.push_back(take_batch());
        in_parallel_on_pools(batches, scheduler_of,
                             [this](std::span<Call> batch) { send_batch(batch); });
      } catch (const std::bad_alloc&) {
        unsent_calls_ = calls_after_first_batch;
        send_batch(first_batch_of_stage);
      }
    }
  }

  /// Sends the next batch if it is for the server `current_server`. This is for background threads,
  /// which may block only on their own server. Returns the server of the next unsent batch, or null
  /// if all have been sent.
  [[nodiscard]] Server* step(const Server& current_server) noexcept {
    if (!unsent_calls_.empty() && &server_of(unsent_calls_.front()) == &current_server)
      send_batch(take_batch());
    return unsent_calls_.empty() ? nullptr : &server_of(unsent_calls_.front());
  }

 protected:
  /// Creates a Call for each per-server lease that `replicas_of` returns, skipping leases that were
  /// inherited through fork(). All allocation happens before `replicas_of` is first called, so
  /// std::bad_alloc leaves the leases untouched.
  template <class F>
  ServerBatches(KeyLeases leases, const F& replicas_of)
      : leases_(leases.size()),
        call_storage_(leases.size() * (has_majority_lock(leases) ? max_replicas : 1)) {
    std::ranges::copy(leases, leases_.begin());
    create_calls(replicas_of);
  }
  ~ServerBatches() = default;

  /// Replaces all calls with unsent ones.
  template <class F>
  void create_calls(const F& replicas_of) {
    std::ranges::fill(calls_, Call{});
    std::size_t call_count = 0;
    for (std::size_t key_index = 0; key_index < leases_.size(); ++key_index) {
      if (!leases_[key_index] || leases_[key_index]->is_inherited()) continue;
      Replicas replicas = replicas_of(*leases_[key_index]);
      const auto roles = roles_of(leases_[key_index]->spec(), replicas);
      for (std::size_t rank = 0; rank < max_replicas; ++rank) {
        if (replicas[rank])
          static_cast<ReplicaCall&>(call_storage_[call_count++]) = {std::move(replicas[rank]),
                                                                    key_index, rank, roles[rank]};
      }
    }
    calls_ = unsent_calls_ = std::span(call_storage_).first(call_count);
    std::ranges::sort(calls_, [](const Call& left, const Call& right) {
      if (stage_of(left) != stage_of(right))
        return std::tie(left.role, right.rank) < std::tie(right.role, left.rank);
      return &server_of(left) == &server_of(right)
                 ? left.key_index < right.key_index
                 : server_of(left).name() < server_of(right).name();
    });
  }

  /// Sends one batch. May be called concurrently for batches of different servers.
  virtual void send(std::span<Call> batch) noexcept = 0;

  [[nodiscard]] std::span<Call> calls() noexcept { return calls_; }

  /// A spare replica may skip its failing server only if all other calls have succeeded, because
  /// that server may have recovered just as another one failed.
  [[nodiscard]] CallerKind caller_of(const Call& call) const noexcept {
    const auto is_spare_or_has_succeeded = [](const Call& other) {
      return other.role == ReplicaRole::spare || other.has_succeeded();
    };
    const bool may_skip =
        call.role == ReplicaRole::spare && std::ranges::all_of(calls_, is_spare_or_has_succeeded);
    return may_skip ? CallerKind::spare : call.replica->spec().caller();
  }

  /// Calls `evaluate` with each lease and the calls of its replicas. REQUIRES: all batches were
  /// sent.
  template <class F>
  void for_each_key(const F& evaluate) {
    assert(unsent_calls_.empty());
    std::ranges::sort(calls_, {}, &Call::key_index);
    auto next_call = calls_.begin();
    for (std::size_t key_index = 0; key_index < leases_.size(); ++key_index) {
      const auto first = next_call;
      while (next_call != calls_.end() && next_call->key_index == key_index) ++next_call;
      if (leases_[key_index])
        evaluate(*leases_[key_index], std::span<const Call>(first, next_call));
    }
  }

 private:
  static bool has_majority_lock(KeyLeases leases) {
    return std::ranges::any_of(
        leases, [](const auto& lease) { return lease && lease->spec().is_majority(); });
  }
  static std::array<ReplicaRole, max_replicas> roles_of(const LockSpec& spec,
                                                        const Replicas& replicas) {
    std::array<ReplicaRole, max_replicas> roles{};
    if (const auto rank =
            spec.is_majority() ? lagging_rank(spec.replica_servers()) : std::nullopt) {
      const bool has_all = std::ranges::all_of(replicas, is_replica_held);
      roles[*rank] = has_all ? ReplicaRole::spare : ReplicaRole::lagging;
    }
    return roles;
  }

  /// The batches of one stage may be sent in parallel.
  static std::pair<ReplicaRole, std::size_t> stage_of(const Call& call) {
    return {call.role, call.rank};
  }
  static Server& server_of(const Call& call) { return call.replica->routed_lock().server(); }

  static Scheduler& scheduler_of(std::span<Call> batch) {
    return server_of(batch.front()).acquire_scheduler();
  }

  std::span<Call> take_batch() noexcept {
    const Call& first = unsent_calls_.front();
    const auto end = std::ranges::find_if(unsent_calls_, [&](const Call& call) {
      return stage_of(call) != stage_of(first) || &server_of(call) != &server_of(first);
    });
    const std::span batch(unsent_calls_.begin(), end);
    unsent_calls_ = unsent_calls_.subspan(batch.size());
    return batch;
  }

  void send_batch(std::span<Call> batch) noexcept {
    // If an observer callback has called fork(), the child process must not touch its parent's
    // leases.
    if (batch.front().replica->is_inherited()) return;
    // If one request times out, the rest of the batch fails fast, so that timeouts do not add up.
    // The scope hides the caller's, because a set that gave up without a request would leave all
    // its keys to the background removals. Those are limited in number, and end with the process.
    std::optional<FailFastScope> scope;
    if (batch.size() > 1) scope.emplace(Clock::now());
    const ProbingScope breaker_scope(batch.front().replica->spec().cluster,
                                     caller_of(batch.front()));
    send(batch);
  }

  SmallArray<std::shared_ptr<KeyLease>> leases_;
  SmallArray<Call, max_replicas> call_storage_;
  std::span<Call> calls_;
  std::span<Call> unsent_calls_;
};

}  // namespace memcachedlock::detail
