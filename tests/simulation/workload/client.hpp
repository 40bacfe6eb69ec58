// Client: one process of the workload. Its threads use locks in all the ways that the library
// offers.
#pragma once

#include <memcachedlock/detail/event_loop/async_acquire.hpp>
#include <memcachedlock/memcachedlock.hpp>

#include "workload/pending_checker.hpp"
#include "workload/world.hpp"

namespace workload {

class Client {
 public:
  Client(World& world, std::string list);

  /// Runs the threads. Returns true once each has held a lock after the end of the faults, and
  /// false if the process ends before that.
  bool run();

 private:
  enum class Outcome { held, not_held, outdated };

  bool run_thread();
  Outcome make_attempt();
  Attempt& draw_attempt();
  bool use_any_lock(Attempt& attempt);
  bool use_object(Attempt& attempt);

  template <class Lock>
  bool use(Attempt& attempt, Lock lock);
  template <class Lock>
  bool acquire(Attempt& attempt, Lock& lock);
  template <class Lock>
  void release(Attempt& attempt, Lock& lock);
  void extend(const Attempt& attempt, const memcachedlock::Lease& lease,
              const std::function<bool()>& call);
  bool use_event_loop(Attempt& attempt, memcachedlock::detail::LockRef lock);
  bool use_wrapper(Attempt& attempt);
  bool use_wrapper_in_soft_lock(Attempt& attempt);
  bool write_to_store(Attempt& attempt);
  bool call_plainly(Attempt& attempt);
  /// Works under an inner level that can see the lease of a plain call.
  bool enter_plain_call(const Attempt& outer);
  bool lead(Attempt& attempt);

  /// Draws whether an acquire has a time limit.
  [[nodiscard]] bool has_limit(const Attempt& attempt) const;
  void aim_at(const Attempt& attempt, std::string_view step, unsigned requests);
  /// Sleeps until other threads begin their operations too, if the plan has batches or bursts.
  void await_batch() const;

  /// Calls `request`, and returns whether memcached was available.
  bool is_served(const Attempt& attempt, const std::function<void()>& request) const;
  /// Fails the run if a call that was due to end at that time has taken too long.
  void check_end(const Attempt& attempt, sim::Time due) const;
  void check_give_up(const Attempt& attempt) const;
  void check_refusal(const Attempt& attempt) const;
  void check_connections() const;

  World& world_;
  const Plan& plan_ = world_.plan;
  const std::string list_;
  const memcachedlock::MemcachedClient client_;
  PendingChecker pending_;
};

}  // namespace workload
