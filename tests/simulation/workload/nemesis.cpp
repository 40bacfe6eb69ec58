#include "workload/nemesis.hpp"

#include "simulator/network_faults.hpp"
#include "simulator/random.hpp"
#include "simulator/scheduler.hpp"
#include "simulator/trace.hpp"

namespace workload {

namespace {

using namespace std::chrono_literals;
using sim::between, sim::chance, sim::Time;

void cut_link(const sim::Host* client, const sim::Host* server, Time length) {
  const bool is_one_way = chance(0.6);
  if (is_one_way && chance(0.5)) std::swap(client, server);
  (is_one_way ? sim::drop_packets : sim::partition)(client, server, length);
}

void strike_process(World& world, Blow blow, const sim::Process& process, Time length) {
  if (blow == Blow::kill_client) {
    world.queues.note_killed(process.host());
    for (Attempt& attempt : world.attempts) {
      if (attempt.host != &process.host()) continue;
      attempt.ended = std::min(attempt.ended, sim::now());
      attempt.was_killed = true;
    }
    process.kill();
  } else if (blow == Blow::set_wall_clock) {
    sim::step_wall_clock(process.host(), world.plan.draw_clock_skew() - process.host().clock.wall);
  } else {
    process.pause(length);
  }
}

void strike_server(Fleet& fleet, Blow blow, std::size_t at, Time length) {
  if (blow == Blow::pause_server) {
    fleet[at].pause(length);
  } else if (blow == Blow::slow_down_server) {
    sim::Host& host = fleet[at].host();
    host.lag = between(15ms, 400ms);
    sim::note("{} lags by {:.6f} s", host.name, sim::in_seconds(host.lag));
    sim::at(sim::now() + length, [&host] { host.lag = {}; });
  } else if (blow == Blow::break_names) {
    chance(0.5) ? fleet.withdraw_name(at) : fleet.publish_name(at, between(10ms, 5s));
    sim::sleep(std::min<Time>(length, 3s));
    fleet.publish_name(at);
  } else if (blow == Blow::flush_server) {
    fleet.flush(at);
  } else {
    fleet.stop(at);
    // Holders need 2 s to give up their connections to an address that stays silent.
    const bool stays_silent = blow == Blow::replace_server && fleet[at].host().is_off;
    sim::sleep(between(stays_silent ? 2'100ms : 100us, 3s));
    blow == Blow::restart_server ? fleet[at].start() : fleet.replace(at);
  }
}

bool is_at_work(const Attempt& hold) {
  return hold.promised > sim::now() && hold.ended == sim::never;
}

/// Waits for up to 2 s, because only a holder has a return at which a fault can aim.
void await_holder(const World& world) {
  for (int looks = 0; looks < 40 && std::ranges::none_of(world.attempts, is_at_work); ++looks)
    sim::sleep(50ms);
}

void aim_at_returns(World& world) {
  for (const Attempt& hold : world.attempts) {
    if (is_at_work(hold)) world.aimed_faults.aim_at(*hold.host, "a return", 8);
  }
}

/// Shows each write to the checker. Delays connections between two commands, or before an answer.
/// Some of them break afterwards.
void intercept_commands(World& world, sim::Server& server) {
  server.after_command = [&world](std::string_view command, std::string_view key) {
    if (command != "gets") world.leases.note_write(std::string(key));
    const Plan& plan = world.plan;
    const bool is_starting =
        plan.has_slow_starts &&
        world.fleet.next_memory_loss(sim::now() - plan.longest_lease) != sim::never;
    const double rate = is_starting                    ? 0.15
                        : command != plan.slow_command ? 0
                        : command == "gets"            ? 0.03
                                                       : 0.15;
    if (world.have_faults_ended() || key.find(":k") == key.npos || !chance(rate)) return;
    sim::count("fault: slow command");
    sim::sleep(plan.draw_long_delay());
    if (world.have_faults_ended() || !chance(0.2)) return;
    sim::faults.reset = 1;
    sim::at(sim::now() + 2 * plan.faults.latency, [&world] {
      if (!world.have_faults_ended()) sim::faults.reset = world.plan.faults.reset;
    });
  };
}

void kill_all(World& world, std::span<const sim::Process* const> processes) {
  for (const sim::Process* const process : processes) {
    if (process != nullptr) strike_process(world, Blow::kill_client, *process, {});
  }
}

}  // namespace

void deal_blows(World& world, std::span<const sim::Process* const> processes) {
  const Plan& plan = world.plan;
  const bool has_one_target = plan.weather == Weather::one_bad_server;
  std::vector<Blow> blows = plan.blows;
  // A move can't see that all common servers lose their memory.
  const auto spare_memory = [&] { std::erase_if(blows, erases_memory); };
  if (plan.move == Move::drop_dead_server && plan.servers < 3) spare_memory();
  if (plan.move != Move::none && plan.servers == 1) spare_memory();
  for (std::size_t at = 0; at < world.fleet.size(); ++at)
    intercept_commands(world, world.fleet[at]);

  while (true) {
    const Time pause = between(plan.length / 50, plan.length / 3);
    sim::sleep(std::clamp<Time>(plan.length - sim::now(), 0s, pause));
    if (sim::now() >= plan.length) break;
    if (blows.empty()) continue;
    const std::size_t first = plan.move == Move::drop_dead_server ? 1 : 0;
    const std::size_t end = has_one_target ? 1 : plan.servers + (plan.move != Move::none ? 1 : 0);
    const std::size_t server = first + sim::below(end - first);
    const Blow blow = sim::element_of(blows);
    if (plan.has_aimed_faults && erases_memory(blow)) {
      await_holder(world);
    } else if (chance(0.6)) {
      world.fleet[server].await_request(1s);
    }
    const sim::Process* const process = sim::element_of(processes);
    const Time length = between(50ms, 2 * plan.longest_lease + 4s);
    if (blow == Blow::partition) {
      const bool has_client = process != nullptr && chance(0.7);
      const bool has_server = has_one_target || chance(0.6);
      cut_link(has_client ? &process->host() : sim::anyone,
               has_server ? &world.fleet[server].host() : sim::anyone, length);
    } else if (!strikes_a_client(blow)) {
      if (blow == Blow::restart_server && plan.has_outages) kill_all(world, processes);
      strike_server(world.fleet, blow, server, length);
      if (erases_memory(blow)) aim_at_returns(world);
    } else if (process != nullptr) {
      strike_process(world, blow, *process, length);
    }
    if (erases_memory(blow) && plan.move != Move::none) spare_memory();
  }

  sim::note("the faults end");
  sim::faults = {.preempt = plan.faults.preempt};
  sim::heal_network();
  for (std::size_t at = 0; at < world.fleet.size(); ++at) {
    world.fleet[at].resume();
    world.fleet[at].host().lag = {};
  }
  world.faults_ended = sim::now();
}

}  // namespace workload
