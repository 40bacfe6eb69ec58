#include "workload/result_checker.hpp"

#include "simulator/trace.hpp"

namespace workload {

namespace {

using namespace std::chrono_literals;
using memcachedlock::Lease, memcachedlock::Release;
using sim::now, sim::Time;

bool has_lost_memory(const World& world, const Attempt& hold, Time since) {
  return std::ranges::any_of(hold.keys, [&](std::size_t key) {
    return world.fleet.next_memory_loss(since, key) != sim::never;
  });
}

/// The library gives a lease up shortly before its end. When a stall ends, it may still do that by
/// the old end, just as a late renewal moves that.
bool is_surely_held(const World& world, const Attempt& hold) {
  if (hold.host->stalled_until > now() - 1ms) return false;
  return now() < hold.promised - hold.options.timeout / 4 &&
         (world.plan.weather == Weather::restarts || !has_lost_memory(world, hold, hold.entered));
}

/// The library may not know of the loss yet, but its next request must find out.
bool is_surely_lost(const World& world, const Attempt& hold, const Lease& lease) {
  if (!lease.owns_lock()) return true;
  if (hold.options.owner.is_named() || world.plan.move != Move::none) return false;
  if (hold.is_best_effort || hold.options.restart_guard == memcachedlock::RestartGuard::off)
    return has_lost_memory(world, hold, hold.acquired);
  return hold.displaced != sim::never;
}

/// A second loss of memory erases the traces of a newcomer.
bool may_be_mistaken(const World& world, const Attempt& hold) {
  return hold.displaced != sim::never && world.fleet.memory_losses_since(hold.entered) > 1;
}

/// If the entry is missing and the server ends again, the release can't rule out another holder.
bool must_assume_loss(const World& world, const Attempt& hold, Time release_began) {
  // In best-effort mode, a deletion whose connection breaks looks the same as a restart.
  const Plan& plan = world.plan;
  const bool may_break_connections = plan.faults.reset > 0 || plan.has_aimed_faults ||
                                     plan.has_slow_starts || !plan.slow_command.empty();
  if (hold.is_best_effort && may_break_connections && release_began < world.faults_ended)
    return true;

  // A checked release sends its removal behind its read. If the response is lost, the retry may be
  // unable to tell that removal from a broken lock (PROTOCOL.md, "Limits of safety").
  const auto contends = [&](const Attempt& other) {
    return &other != &hold && other.ended >= hold.entered &&
           std::ranges::any_of(hold.keys, [&](std::size_t key) { return other.has(key); });
  };
  const bool may_be_checked =
      now() - hold.entered > 300ms && std::ranges::any_of(world.attempts, contends);
  if (may_be_checked && hold.host->last_disconnected_at >= release_began) return true;

  const bool was_missing = std::ranges::any_of(hold.keys, [&](std::size_t key) {
    return world.fleet.next_memory_loss(hold.entered, key) < release_began;
  });
  return was_missing && has_lost_memory(world, hold, release_began);
}

void check_key_after_release(const World& world, const Attempt& hold) {
  const Plan& plan = world.plan;
  const auto& options = hold.options;
  if (options.majority) return;
  const Time kept =
      plan.move == Move::none ? options.at_least : std::min(options.at_least, options.timeout);
  const Time counts_from = hold.has_run_throughout() ? hold.acquired : hold.asked;
  world.leases.expect_kept(hold, counts_from + kept * 99 / 100 - 1ms);

  const bool has_one_entry =
      world.is_calm_for(hold) && plan.threads == 1 && !plan.has_at_least && plan.move == Move::none;
  if (has_one_entry && world.leases.replicas(hold, hold.keys.front()) > 0)
    sim::fail("{} reports `released`, but its entry stays", hold.host->name);
}

}  // namespace

/// A member may enter its owner's lock at the very end of the lease.
void check_acquired(const World& world, const Attempt& hold, const Lease& lease) {
  const Time returned = now();
  if (lease.owns_lock() || hold.options.owner.is_named()) return;
  if (hold.host->stalled_until > returned - 1ms || has_lost_memory(world, hold, hold.asked)) return;
  sim::fail("{} has acquired a lock whose lease is over", hold.host->name);
}

void check_extend(const World& world, const Attempt& hold, const Lease& lease,
                  const std::function<bool()>& extend) {
  const bool was_lost = is_surely_lost(world, hold, lease);
  const Time began = now();
  const bool is_extended = extend();
  sim::note("extend() returns {}", is_extended);
  sim::count(is_extended ? "checked: an extension" : "checked: an extension of a lost lock");
  if (!is_extended) {
    if (lease.owns_lock() || is_surely_held(world, hold))
      sim::fail("the extension of {} reports a loss within the lease", hold.host->name);
    return;
  }
  if (was_lost && !may_be_mistaken(world, hold))
    sim::fail("{} has extended a lock that was lost", hold.host->name);
  const Time left = lease.remaining();
  // A majority's lease gets shorter when it loses a replica.
  if (left == 0s || (hold.options.majority && has_lost_memory(world, hold, hold.entered))) return;
  if (now() + left < began + hold.options.timeout * 99 / 100 - 1ms)
    sim::fail("the extension of {} has begun no new lease", hold.host->name);
}

void check_release(const World& world, const Attempt& hold, const Lease& lease,
                   const std::function<Release()>& release) {
  const bool was_lost = is_surely_lost(world, hold, lease);
  const Time began = now();
  const Release result = release();
  sim::count(was_lost ? "checked: a release of a lost lock" : "checked: a release");
  if (result == Release::lost && is_surely_held(world, hold) &&
      !must_assume_loss(world, hold, began))
    sim::fail("the release of {} reports a loss within the lease", hold.host->name);
  if (result == Release::unavailable && world.is_calm_for(hold) && world.plan.move == Move::none)
    sim::fail("the release of {} fails without a fault", hold.host->name);
  if (result != Release::released) return;
  if (was_lost && !may_be_mistaken(world, hold))
    sim::fail("{} reports `released` for a lock that was lost", hold.host->name);
  check_key_after_release(world, hold);
}

void check_lease_lost(const World& world, const Attempt& hold) {
  sim::count("checked: LeaseLost");
  // A wrapper releases the lock as soon as the work has ended.
  if (is_surely_held(world, hold) && !must_assume_loss(world, hold, hold.ended))
    sim::fail("{} gets LeaseLost within the lease", hold.host->name);
}

}  // namespace workload
