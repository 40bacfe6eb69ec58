// A server is restarted, flushed or replaced under a holder that may be partitioned or paused, and
// new processes then ask for locks. None becomes a second holder, and none waits much longer than
// `restart_window` from the restart or flush.
#include <algorithm>
#include <deque>
#include <string>

#include "scenario.hpp"
#include "workload/fleet.hpp"

namespace new_client_test {
namespace {

using sim::between, sim::chance, sim::in_seconds, sim::now, sim::one_of, sim::Time;
using std::chrono::milliseconds;
using workload::draw_clock, workload::restart_pause;

workload::Plan draw_plan() {
  workload::Plan plan;
  plan.has_names = chance(0.3);
  plan.is_remote = plan.has_names || chance(0.8);
  plan.allows_evictions = chance(0.3);
  plan.clocks_differ = chance(0.5);
  plan.clocks_use_margin = chance(0.25);
  plan.restart_window = one_of({2'000ms, 8'000ms, 30'000ms, 30'000ms, 90'000ms});
  plan.longest_lease = plan.restart_window / one_of({1, 1, 2});
  sim::note("plan: remote {}, names {}, lease {} ms, window {} ms", plan.is_remote, plan.has_names,
            plan.longest_lease.count(), plan.restart_window.count());
  return plan;
}

class NewClients {
 public:
  void run() {
    sim::faults.preempt = one_of({0.002, 0.02, 0.1});
    const sim::Process holder([this] { hold(); }, draw_clock(plan_, sim::Role::client));
    while (promised_ == Time(0)) sim::sleep(100ms);
    sim::sleep(between(1ms, plan_.longest_lease));

    if (chance(0.8)) chance(0.5) ? sim::partition(&holder.host(), sim::anyone) : holder.pause();
    erase_locks();

    std::deque<sim::Process> processes;
    for (int number = 0; number < 5; ++number) {
      const auto latest = static_cast<std::uint64_t>(Time(plan_.restart_window + 6s).count());
      const Time delay =
          chance(0.5) ? between(1ms, plan_.restart_window) : Time(sim::below(latest));
      processes.emplace_back([this, number, delay] { ask(number, delay); },
                             draw_clock(plan_, sim::Role::client));
    }
    processes.clear();
    holder.kill();
  }

 private:
  [[nodiscard]] mcl::MemcachedClient make_client() const {
    return mcl::MemcachedClient(fleet_.address(0), {.restart_window = plan_.restart_window});
  }

  void hold() {
    mcl::Lock lock(make_client(), "key", {.timeout = plan_.longest_lease, .renew = chance(0.75)});
    lock.lock();
    while (true) {
      const Time asked = now();
      const Time remaining = sim::this_host().clock.true_length(lock.lease().remaining());
      if (remaining > 0s && has_newcomer_held_) sim::fail("the holder goes on after a new client");
      if (remaining > 0s) promised_ = asked + remaining;
      sim::sleep(plan_.longest_lease / 20);
    }
  }

  void erase_locks() {
    if (chance(0.4)) {
      fleet_.flush(0);
    } else {
      fleet_.stop(0);
      sim::sleep(between(100us, 3s));
      plan_.has_names&& chance(0.5) ? fleet_.replace(0) : fleet_[0].start();
    }
    emptied_at_ = now();
    hides_flush_time_ = chance(0.15);
    if (hides_flush_time_) fleet_[0].hide_settings();
  }

  /// A client that waits only for the pause marks the server as having granted a lock, which must
  /// not open the guard of the others.
  void ask(int number, Time delay) {
    sim::sleep(delay);
    const bool wants_held_key = number < 2;
    const auto guard =
        number == 2 && chance(0.7) ? mcl::RestartGuard::pause : mcl::RestartGuard::known;
    mcl::Lock lock(make_client(), wants_held_key ? "key" : fmt::format("free-{}", number),
                   {.timeout = plan_.longest_lease * one_of({1, 10}), .restart_guard = guard});
    const Time asked = now();
    first_asked_ = std::min(first_asked_, asked);
    if (!wants_held_key) {
      lock.lock();
      check_wait(asked, guard);
    } else if (lock.try_lock_for(plan_.restart_window + 6s)) {
      sim::count("new clients: locks of the earlier holder's key");
      has_newcomer_held_ = true;
      if (now() < promised_)
        sim::fail("a new client is a second holder for {:.6f} s", in_seconds(promised_ - now()));
    }
  }

  /// The client allows 3 s for the rounding of `uptime` and of MADE, and the server's clock
  /// advances only once per second. MADE is later still if the wall clock of its writer is ahead.
  /// If the server hides its settings, the window counts from its first use instead of the flush.
  void check_wait(Time asked, mcl::RestartGuard guard) const {
    constexpr Time requests = 200ms;
    Time due = asked + restart_pause;
    if (guard == mcl::RestartGuard::known) {
      const Time window = plan_.restart_window + plan_.restart_window / 50;
      const Time start =
          (hides_flush_time_ ? first_asked_ + plan_.clock_slack() : emptied_at_) + 4s;
      due = std::max(due, std::min(start, asked) + window);
      if (now() < emptied_at_ + plan_.restart_window)
        sim::fail("a new client holds a lock after {:.3f} s", in_seconds(now() - emptied_at_));
    }
    sim::count("checked: the wait of a new client");
    if (now() > due + requests)
      sim::fail("a new client waits {:.3f} s too long", in_seconds(now() - due));
  }

  const workload::Plan plan_ = draw_plan();
  workload::Fleet fleet_{plan_};
  Time promised_{};  ///< The end of the holder's lease, as last reported.
  Time emptied_at_{};
  Time first_asked_ = sim::never;
  bool hides_flush_time_ = false;
  bool has_newcomer_held_ = false;
};

TEST(NewClientWorkload, WaitsForTheRestartWindow) { NewClients().run(); }

}  // namespace
}  // namespace new_client_test
