// World: what all processes of a run share.
#pragma once

#include <deque>
#include <set>

#include "workload/aimed_faults.hpp"
#include "workload/lease_checker.hpp"
#include "workload/queue_checker.hpp"
#include "workload/store.hpp"

namespace workload {

struct World {
  explicit World(Plan its_plan) : plan(std::move(its_plan)) {}

  const Plan plan;
  Fleet fleet{plan};
  AimedFaults aimed_faults{plan, fleet};
  std::string list = fleet.list(0, plan.servers);  ///< For a client that starts now.
  std::set<std::size_t> calm_keys;  ///< No fault excuses an error or a loss of these.
  sim::Time moved = sim::never;     ///< When the move ended.
  sim::Time faults_ended = sim::never;

  std::deque<Attempt> attempts;
  LeaseChecker leases{plan, fleet, attempts};
  QueueChecker queues{plan};
  std::map<std::size_t, Store> stores;    ///< By key.
  bool has_retried_under_faults = false;  ///< A ZLock has repeated a transaction.

  [[nodiscard]] bool have_faults_ended() const { return faults_ended != sim::never; }
  [[nodiscard]] bool is_calm_for(const Attempt& attempt) const {
    return std::all_of(attempt.keys.begin(), attempt.keys.end(),
                       [&](std::size_t key) { return calm_keys.contains(key); });
  }
};

}  // namespace workload
