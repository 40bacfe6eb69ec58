#include "workload/recovery_checker.hpp"

#include "simulator/trace.hpp"

namespace workload {

namespace {

using namespace std::chrono_literals;
using memcachedlock::RestartGuard;
using sim::Time;

/// Each server's guard begins when it is first used, and an acquire uses them one after the other.
Time time_under_guard(const Plan& plan, const Attempt& waiter) {
  const RestartGuard guard = waiter.options.restart_guard;
  if (waiter.is_best_effort || guard == RestartGuard::off) return 0s;
  if (guard != RestartGuard::strict && !plan.loses_memory() && plan.move == Move::none) return 0s;
  const Time each = guard == RestartGuard::pause
                        ? std::min(plan.restart_window, restart_pause)
                        : std::max(plan.restart_window, plan.lease_of(waiter.keys.front()));
  return each * (waiter.spans_servers() || plan.move != Move::none ? plan.servers + 1 : 1);
}

/// A holder's entry that nobody removes lasts for its lease and 4.5 s. Waiters get 4 s of grace.
Time time_behind_dead_entries(const World& world, const Attempt& waiter) {
  const Plan& plan = world.plan;
  const bool may_leave_entries = plan.has_at_least || plan.may_miss_answers() ||
                                 std::ranges::any_of(world.attempts, &Attempt::was_killed);
  if (!may_leave_entries) return 0s;
  return plan.lease_of(waiter.keys.front()) + 4'500ms + 4s + plan.clock_slack();
}

/// A set keeps its earlier keys while it waits, so with sets each hold may be in the way.
Time free_since(const World& world, const Attempt& waiter) {
  Time since{};
  for (const Attempt& hold : world.attempts) {
    if (hold.acquired == sim::never || !(world.plan.has_sets || hold.has(waiter.keys.front())))
      continue;
    since = std::max({since, hold.ended, hold.acquired + hold.options.at_least});
  }
  return since;
}

}  // namespace

Time quiet_since(const World& world) {
  const Plan& plan = world.plan;
  Time last = std::max(world.faults_ended, plan.move != Move::none ? world.moved : Time(0));
  if (last == sim::never) return last;
  for (const Attempt& attempt : world.attempts) last = std::max(last, attempt.host->stalled_until);
  if (plan.weather == Weather::calm) return last;
  // A request that was under way runs into its time limit, and the client then backs off.
  return last + plan.longest_request() + 2s;
}

void check_recovery(const World& world) {
  constexpr Time poll_and_requests = 1'500ms;
  const Time quiet = quiet_since(world);
  const Time dead_connection = world.fleet.is_one_silent() ? world.plan.longest_request() : 0s;
  for (const Attempt& waiter : world.attempts) {
    if (waiter.acquired != sim::never || waiter.ended != sim::never) continue;
    const Time waited = sim::now() - std::max({quiet, waiter.asked, free_since(world, waiter)});
    if (waited < 0s) continue;
    sim::count("checked: the time to recover");
    const Time allowed = time_under_guard(world.plan, waiter) +
                         time_behind_dead_entries(world, waiter) + dead_connection +
                         poll_and_requests;
    if (waited <= allowed) continue;
    sim::fail("{} has waited {:.1f} s for the free key {} after the faults", waiter.host->name,
              sim::in_seconds(waited), key_name(waiter.keys.front()));
  }
}

}  // namespace workload
