#include "workload/holder.hpp"

#include "simulator/random.hpp"
#include "simulator/scheduler.hpp"
#include "simulator/trace.hpp"

namespace workload {

namespace {

using namespace std::chrono_literals;
using sim::between, sim::chance, sim::now, sim::Time;

/// How long after the last fault a renewed majority lock has all its replicas again.
Time time_to_recover(const Plan& plan) { return 25s + 3 * plan.longest_lease; }

/// A renewed majority lock is sometimes held until it must have recovered from all faults.
bool holds_to_the_end(const World& world, const Attempt& hold) {
  const auto& options = hold.options;
  return options.majority && options.renew && options.max_hold == 0s && !hold.is_shared() &&
         !world.have_faults_ended() && world.plan.move == Move::none && chance(0.03);
}

/// A lease counts from before its request, which faults may delay. Without them, the acquire may
/// use up a hundredth of the lease and a few round trips, which a server list change requires for
/// each key of a set. A member shares the lease of its owner.
Time end_of_timeout(const World& world, const Attempt& hold) {
  if (hold.is_soft || hold.options.owner.is_named()) return {};
  const Time timeout = hold.host->clock.true_length(hold.options.timeout);
  const bool was_prompt = world.is_calm_for(hold) && hold.has_run_throughout();
  const auto keys_in_move = world.plan.move != Move::none ? std::ssize(hold.keys) : 0;
  const Time used =
      timeout / 100 + std::max<long>(100, 20 * keys_in_move) * world.plan.faults.latency;
  const Time earliest = hold.may_accept_outer_lease ? hold.asked - timeout / 100 : hold.asked;
  return (was_prompt ? std::max(earliest, hold.acquired - used) : earliest) + timeout;
}

/// A restart alone ends no lease early. A renewed one goes on, if the server is back in time.
void check_loss_by_restart(const World& world, const Attempt& hold) {
  constexpr Time outage_and_return = 3s + 2s;
  const Time given_up = hold.promised - hold.options.timeout / 4;
  if (now() < given_up) sim::fail("{} has lost its lock within the lease", hold.host->name);
  const bool could_renew = hold.options.renew && hold.options.max_hold == 0s &&
                           !world.fleet.is_one_silent() &&
                           world.fleet.memory_losses_since(given_up - outage_and_return) == 0;
  if (could_renew) sim::fail("{} has not renewed its lease after a restart", hold.host->name);
}

void check_cause_of_loss(const World& world, const Attempt& hold) {
  if (world.plan.weather == Weather::restarts && !hold.options.owner.is_named())
    check_loss_by_restart(world, hold);
  // A member may enter its owner's lock when it is too late to renew that.
  if (!world.is_calm_for(hold) || hold.options.owner.is_named()) return;
  const auto& options = hold.options;
  const Time least = !options.renew           ? options.timeout / 3
                     : options.max_hold == 0s ? sim::never
                                              : options.max_hold - options.timeout / 2;
  if (now() - hold.acquired < least)
    sim::fail("{} has lost its lock without a fault", hold.host->name);
}

/// To be called when the lease is first seen to be over, which is at its very end at the latest.
void check_report_of_loss(const World& world, const Attempt& hold, const Time& reported) {
  // A majority finds a replica that was lost within its lease at its next check.
  const bool may_be_early =
      hold.options.majority && world.fleet.next_memory_loss(hold.entered) != sim::never;
  const Time due = std::max<Time>(now() + (may_be_early ? 500ms : 0ms), hold.promised) + 2ms;
  while (reported == sim::never) {
    // A thread that stalls just before it sleeps still sleeps its time, which is a second at most.
    const Time limit =
        hold.has_run_throughout() ? due : std::max(due, hold.host->stalled_until) + 1'100ms;
    if (now() >= limit) sim::fail("{} was not notified of its loss in time", hold.host->name);
    sim::wait(&reported, limit);
  }
  sim::count("checked: the report of a loss");
}

}  // namespace

bool work_under(World& world, Attempt& hold, const memcachedlock::Lease& lease,
                const std::stop_token& stop, const std::function<void()>& extend) {
  hold.acquired = std::min(hold.acquired, now());
  hold.owed = end_of_timeout(world, hold);
  hold.is_released = false;
  hold.ended = sim::never;
  hold.tokens = lease.fencing_tokens();
  const auto restart_max_hold = [&] {
    // The last renewal may be sent late, and its lease counts from then.
    const Time slack = world.is_calm_for(hold) ? 30ms : hold.options.timeout;
    if (hold.options.max_hold > 0s)
      hold.renewable_until = now() + hold.host->clock.true_length(hold.options.max_hold) + slack;
  };
  restart_max_hold();
  Time reported = sim::never;
  const std::stop_callback on_loss(stop, [&reported] {
    sim::note("is asked to stop");
    reported = now();
    sim::wake_all(&reported);
  });
  const bool was_held = world.leases.look(hold, lease);
  sim::count(was_held ? "holds" : "holds that were over at once");
  if (was_held) world.queues.note_acquired(hold);

  const bool is_long = holds_to_the_end(world, hold);
  const Time longest = world.have_faults_ended() ? 10ms : world.plan.longest_work;
  const Time end = is_long ? world.plan.length + 10s + time_to_recover(world.plan)
                           : now() + between(chance(0.2) ? 10us : longest / 100, longest);
  bool holds = was_held;
  while (holds && now() < end) {
    const Time period = std::min(hold.options.timeout, world.plan.longest_lease);
    const Time next_look = now() + between(period / 8, period);
    sim::sleep(std::max<Time>(std::min({next_look, end, hold.promised + 1ms}) - now(), 1ms));
    if (extend && chance(0.15)) {
      extend();
      restart_max_hold();
    }
    holds = world.leases.look(hold, lease);
  }
  if (!holds && hold.tokens.begin()->second != memcachedlock::FencingToken{}) {
    sim::count("holds that were lost or ran out");
    check_cause_of_loss(world, hold);
    if (stop.stop_possible()) check_report_of_loss(world, hold, reported);
    sim::sleep(2ms);  // remaining() is rounded
    if (lease.owns_lock() && lease.remaining() == 0s && hold.has_run_throughout()) {
      sim::fail("{} owns its lock after the lease", hold.host->name);
    }
  }
  if (holds && is_long && now() - time_to_recover(world.plan) > world.faults_ended) {
    sim::count("checked: the repair of a majority");
    if (world.leases.replicas(hold, hold.keys.front()) < 3) sim::fail("a replica is not repaired");
  }
  sim::note("has done its work");
  hold.is_released = true;
  hold.ended = now();
  return was_held;
}

}  // namespace workload
