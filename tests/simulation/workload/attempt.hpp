// Attempt: one acquire and its hold, in true time, as the checkers see them.
#pragma once

#include <algorithm>
#include <map>
#include <memcachedlock/fencing_token.hpp>
#include <memcachedlock/options.hpp>
#include <string>
#include <vector>

#include "simulator/process.hpp"
#include "simulator/scheduler.hpp"

namespace workload {

struct Attempt {
  std::vector<std::size_t> keys;
  memcachedlock::LockOptions options;
  bool calls_lock_shared = false;  ///< The mode is not in the options of the lock object.
  bool is_best_effort = false;
  bool is_soft = false;
  bool is_zlock = false;
  bool has_outlasted_outer_lease = false;
  bool may_accept_outer_lease = false;  ///< It reenters without a request if at most 1% is missing.
  bool may_be_refused = false;          ///< Its process had `max_pending` other calls for a key.
  const sim::Host* host = &sim::this_host();
  const sim::Thread* thread = sim::running;

  sim::Time asked = sim::now();
  sim::Time entered = asked;        ///< Earlier if it has entered a hold of its owner again.
  sim::Time gives_up = sim::never;  ///< By its time limit, or by a cancellation.
  sim::Time acquired = sim::never;
  sim::Time ended = sim::never;  ///< When its wait, its work or its process did.
  bool was_killed = false;
  std::map<std::string, memcachedlock::FencingToken> tokens = {};
  sim::Time promised{};  ///< The latest end of its lease that the library has reported.
  sim::Time owed{};  ///< The end of its `timeout`, whatever the library reports. 0 if it is soft.
  sim::Time renewable_until = sim::never;  ///< By `max_hold`.
  sim::Time displaced = sim::never;  ///< When a newcomer got the lock, after a loss of memory.
  bool is_released = false;
  bool has_returned = false;  ///< Its release has ended too.
  bool is_overtaken = false;  ///< A later holder has come, rightly, after its lease.

  [[nodiscard]] bool has(std::size_t key) const {
    return std::find(keys.begin(), keys.end(), key) != keys.end();
  }
  [[nodiscard]] bool spans_servers() const { return options.majority || keys.size() > 1; }
  [[nodiscard]] bool is_shared() const { return options.mode == memcachedlock::Mode::shared; }
  [[nodiscard]] bool has_owner_of(const Attempt& other) const {
    return options.owner.is_named() && options.owner == other.options.owner;
  }
  /// Returns whether the two can never hold a key together.
  [[nodiscard]] bool excludes(const Attempt& other) const {
    const bool shares_slots = options.slots > 1 && options.slots == other.options.slots;
    return !has_owner_of(other) && !shares_slots && !(is_shared() && other.is_shared());
  }
  /// Returns whether no thread of its process has stood still since it asked.
  [[nodiscard]] bool has_run_throughout() const { return host->stalled_until < asked; }
};

}  // namespace workload
