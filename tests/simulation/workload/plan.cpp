#include "workload/plan.hpp"

#include <algorithm>
#include <array>

#include "simulator/random.hpp"
#include "simulator/trace.hpp"

namespace workload {

namespace {

using namespace std::chrono_literals;
using memcachedlock::RestartGuard;
using sim::between, sim::chance, sim::one_of, sim::Time;

void note_choice(std::string_view what) {
  sim::note("plan: {}", what);
  sim::count(fmt::format("plan: {}", what));
}

bool uses(std::string_view what, double probability) {
  const bool is_used = chance(probability);
  if (is_used) note_choice(what);
  return is_used;
}

double rate_of(std::string_view fault, double probability, std::initializer_list<double> rates) {
  return uses(fault, probability) ? one_of(rates) : 0;
}

Usage draw_usage() {
  constexpr std::array names{"exclusive", "readers", "slots", "owners",
                             "majority",  "store",   "leader"};
  const Usage usage =
      one_of({Usage::exclusive, Usage::exclusive, Usage::exclusive, Usage::readers, Usage::slots,
              Usage::owners, Usage::majority, Usage::majority, Usage::store, Usage::leader});
  note_choice(fmt::format("a key for {}", names.at(static_cast<std::size_t>(usage))));
  return usage;
}

void draw_work(Plan& plan) {
  plan.has_sets = uses("sets", 0.2);
  plan.keys.resize(plan.has_sets ? 3 : one_of({1U, 1U, 1U, 2U}));
  std::generate(plan.keys.begin(), plan.keys.end(), draw_usage);
  if (plan.has_sets && uses("sets of majority keys", 0.3))
    plan.keys[0] = plan.keys[1] = Usage::majority;
  plan.processes = one_of({2U, 3U, 3U, 4U});
  plan.threads = one_of({1, 1, 1, 2, 2, 3, 3, 5});
  plan.longest_lease = one_of({100ms, 400ms, 400ms, 2'000ms, 2'000ms, 4'000ms, 10'000ms});
  plan.longest_work = one_of<Time>({plan.longest_lease / 2, 2 * plan.longest_lease});
  plan.longest_pause = one_of<Time>({plan.longest_work / 4, 4 * plan.longest_work});
  plan.guard = one_of({RestartGuard::known, RestartGuard::known, RestartGuard::strict,
                       RestartGuard::strict, RestartGuard::pause, RestartGuard::off});
  plan.has_event_loops = uses("event loops", 0.25);
  plan.has_retries = uses("retries", 0.3);
  plan.has_at_least = uses("at_least", 0.15);
  plan.has_max_hold = uses("max_hold", 0.15);
  plan.has_short_lived_processes = uses("short-lived processes", 0.15);
  plan.has_clients_without_udp = uses("clients without UDP", 0.15);
  plan.slots_differ = plan.has(Usage::slots) && uses("slots that differ", 0.2);
  plan.length = std::min<Time>(8s, 40 * plan.longest_lease) + 4 * plan.longest_lease;
}

/// A batch needs several operations of one process for different keys.
void draw_batches(Plan& plan) {
  plan.has_batches =
      plan.move != Move::none ? uses("batches in a move", 0.2) : uses("batches", 0.02);
  if (!plan.has_batches) return;
  plan.has_event_loops = true;
  plan.keys.resize(5, Usage::exclusive);
  plan.processes = 2;
  plan.threads = 4;
}

void draw_crowd(Plan& plan) {
  plan.has_crowd = !plan.has_batches && uses("a crowd of readers", 0.03);
  if (!plan.has_crowd) return;
  plan.keys = {Usage::readers};
  plan.processes = 2;
  plan.threads = 8;
  plan.longest_pause = plan.longest_work / 16;
}

/// Only calls without a restart guard reuse entries, and a restart may free their locks.
void draw_busy_row(Plan& plan) {
  const bool fits = !plan.has_batches && !plan.has_crowd && plan.weather != Weather::restarts;
  plan.has_busy_row = fits && uses("a busy row", 0.1);
  if (!plan.has_busy_row) return;
  plan.keys = {Usage::store};
  plan.guard = RestartGuard::off;
  plan.has_clients_without_udp = chance(0.5);
  plan.processes = 2;
  plan.threads = 5;
  plan.longest_pause = plan.longest_work / 4;
}

/// One request has room for 256 keys. A run with many keys is short, because it is expensive.
void draw_large_sets(Plan& plan) {
  const bool fits = plan.has_sets && !plan.has_batches && !plan.has_crowd && !plan.has_busy_row;
  if (!fits || !uses("large sets", 0.25)) return;
  const Usage usage = plan.has(Usage::majority) && chance(0.6)
                          ? Usage::majority
                          : one_of({Usage::exclusive, Usage::readers, Usage::slots});
  plan.keys.resize(uses("sets of several batches", 0.04) ? 400 : 4 + sim::below(37), usage);
  plan.length = std::min<Time>(plan.length, plan.keys.size() > 40 ? 1s : 4s);
}

void draw_max_pending(Plan& plan) {
  if (plan.has_busy_row) {
    plan.max_pending = one_of({0, 0, 3, 4, 8});
  } else if (uses("max_pending", 0.15)) {
    plan.max_pending = one_of({1, 1, 2, 3});
  }
}

void draw_store(Plan& plan) {
  if (!plan.has_crowd && uses("one more key for a store", 0.2)) plan.keys.push_back(Usage::store);
  plan.has_unlocked_writers = plan.has(Usage::store) && uses("writers without a lock", 0.9);
}

/// A move would wait for the daily lease.
void draw_daily_key(Plan& plan) {
  if (plan.move != Move::none || !uses("a daily key", 0.25)) return;
  plan.keys.push_back(Usage::daily);
  plan.daily_lease = one_of<std::chrono::milliseconds>({1min, 1h, 6h, 24h, 24h});
}

std::chrono::milliseconds draw_restart_window(const Plan& plan) {
  const bool has_guard = plan.guard == RestartGuard::known || plan.guard == RestartGuard::strict ||
                         plan.has(Usage::majority) || plan.move != Move::none;
  if (!has_guard && uses("a long window", 0.5)) return 1h;
  const auto window =
      uses("a short window", 0.4) ? one_of({0ms, plan.longest_lease / 4}) : plan.longest_lease;
  const bool has_whole_pause = plan.weather == Weather::restarts || chance(0.3);
  return has_whole_pause ? std::max(window, restart_pause) : window;
}

void draw_harmless_faults(Plan& plan) {
  sim::Faults& faults = plan.faults;
  faults.preempt = one_of({0.002, 0.02, 0.1});
  faults.split = rate_of("split segments", 0.2, {0.02, 0.3});
  faults.udp_loss = rate_of("lost datagrams", 0.25, {0.1, 0.5, 1.0});
  faults.udp_double = rate_of("doubled datagrams", 0.3, {0.1, 0.5});
  faults.server_yield = rate_of("servers that yield", 0.4, {0.1, 0.5});
  plan.clocks_differ = uses("clocks that differ", 0.5);
  plan.clocks_use_margin = uses("clocks that use their margin", 0.25);
  if (uses("kills", 0.3)) plan.blows.push_back(Blow::kill_client);
  if (uses("wall clocks that are set", 0.1)) plan.blows.push_back(Blow::set_wall_clock);
}

void draw_server_faults(Plan& plan, double probability) {
  if (uses("partitions", probability)) plan.blows.push_back(Blow::partition);
  if (uses("pauses of servers", probability)) plan.blows.push_back(Blow::pause_server);
  if (uses("slow servers", probability)) plan.blows.push_back(Blow::slow_down_server);
  if (uses("restarts", probability)) plan.blows.push_back(Blow::restart_server);
  if (uses("flushes", probability / 2)) plan.blows.push_back(Blow::flush_server);
}

void draw_rough_faults(Plan& plan) {
  sim::Faults& faults = plan.faults;
  faults.latency = between(20us, 20ms);
  // The margins of the protocol hide short stalls, so some seeds have only long ones.
  faults.longest = one_of<Time>({100ms, 3s, 8s, 8s});
  faults.shortest = one_of<Time>({100us, 10ms, faults.longest / 4});
  faults.stall = rate_of("stalls", 0.4, {1e-4, 5e-4, 2e-3});
  faults.freeze = rate_of("freezes", 0.25, {3e-5, 2e-4, 1e-3});
  faults.delay = rate_of("late packets", 0.5, {0.002, 0.01, 0.05});
  faults.reset = rate_of("resets", 0.3, {0.002, 0.02});
  faults.server_stall = rate_of("stalls of servers", 0.3, {0.002, 0.02});
  if (uses("pauses of clients", 0.3)) plan.blows.push_back(Blow::pause_client);
  if (uses("a slow command", 0.35)) plan.slow_command = one_of({"append", "append", "cas", "gets"});
  draw_server_faults(plan, 0.35);
  plan.has_aimed_faults = uses("aimed faults", plan.loses_memory() ? 0.5 : 0.25);
  plan.has_slow_starts = plan.loses_memory() && uses("slow starts", 0.4);
  plan.has_outages = plan.loses_memory() && uses("outages", 0.2);
  if (!plan.has_names) return;
  if (uses("failing DNS", 0.4)) plan.blows.push_back(Blow::break_names);
  if (uses("names that change", 0.5)) plan.blows.push_back(Blow::replace_server);
}

void draw_restarts(Plan& plan) {
  note_choice("restarts alone");
  plan.guard = one_of({RestartGuard::known, RestartGuard::pause});
  plan.has_short_lived_processes = chance(0.7);
  plan.blows = {Blow::restart_server};
  if (uses("flushes", 0.5)) plan.blows.push_back(Blow::flush_server);
  if (plan.has_names) plan.blows.push_back(Blow::replace_server);
  plan.has_strict_in_soft = uses("strict locks in soft ones", 0.3);
  if (plan.has_strict_in_soft) plan.keys.resize(6, Usage::exclusive);  // so that some are idle

  // Clients delay each other only if their server is distant, which the shortest leases can't bear.
  if (plan.longest_lease >= 2s && uses("many clients in a process", 0.1)) {
    plan.more_clients = one_of({20U, 50U});
    plan.faults.latency = 10ms;
  }
}

}  // namespace

Plan Plan::draw(std::optional<Weather> weather, BestEffort best_effort) {
  Plan plan;
  plan.best_effort = best_effort;
  draw_work(plan);
  if (plan.has_best_effort()) std::ranges::replace(plan.keys, Usage::majority, Usage::exclusive);
  plan.weather = weather                                  ? *weather
                 : !plan.has_best_effort() && chance(0.1) ? Weather::restarts
                 : uses("calm weather", 0.15)             ? Weather::calm
                 : uses("one bad server", 0.07)           ? Weather::one_bad_server
                                                          : Weather::rough;
  plan.has_names = uses("host names", 0.15);
  plan.is_remote = plan.has_names || uses("remote addresses", 0.7);
  plan.allows_evictions = uses("servers without -M", 0.3);
  draw_harmless_faults(plan);
  if (plan.weather == Weather::one_bad_server) draw_server_faults(plan, 0.7);
  if (plan.weather == Weather::restarts) draw_restarts(plan);
  if (plan.weather == Weather::rough) draw_rough_faults(plan);

  const bool needs_three = plan.has(Usage::majority) || plan.weather == Weather::one_bad_server;
  plan.servers = needs_three ? 3 : one_of({1U, 1U, 1U, 2U, 3U});
  const bool may_move = plan.weather == Weather::calm || plan.weather == Weather::rough;
  if (may_move && !plan.has_best_effort() && uses("a move", 0.25)) {
    const bool may_lose_one = plan.servers > 1 && plan.weather == Weather::rough;
    plan.move = may_lose_one && uses("a server that is gone", 0.3) ? Move::drop_dead_server
                : plan.servers > 1 && chance(0.6)                  ? Move::replace_server
                                                                   : Move::add_server;
  }
  plan.lists_differ = best_effort != BestEffort::all && plan.move == Move::none &&
                      !plan.loses_memory() && uses("lists that differ", 0.1);
  plan.has_first_use = plan.weather != Weather::one_bad_server && !plan.lists_differ &&
                       plan.move == Move::none && uses("a first use", 0.5);
  draw_batches(plan);
  draw_crowd(plan);
  draw_busy_row(plan);
  draw_large_sets(plan);
  draw_max_pending(plan);
  draw_store(plan);
  draw_daily_key(plan);
  plan.restart_window = draw_restart_window(plan);
  sim::note(
      "plan: {} servers, {} processes of {} threads, leases up to {} ms, guard {}, window {} ms",
      plan.servers, plan.processes, plan.threads, plan.longest_lease.count(),
      static_cast<int>(plan.guard), plan.restart_window.count());
  return plan;
}

bool Plan::has(Usage usage) const { return std::count(keys.begin(), keys.end(), usage) > 0; }

bool Plan::loses_memory() const { return std::any_of(blows.begin(), blows.end(), erases_memory); }

bool Plan::may_miss_answers() const {
  return faults.stall + faults.freeze + faults.delay + faults.reset + faults.server_stall > 0 ||
         !slow_command.empty() || has_slow_starts || has_aimed_faults ||
         std::any_of(blows.begin(), blows.end(), delays_answers);
}

std::chrono::milliseconds Plan::lease_of(std::size_t key) const {
  return keys.at(key) == Usage::daily ? daily_lease : longest_lease;
}

/// A renewal that waits long for a host without power would keep its thread from the new server.
std::chrono::milliseconds Plan::longest_request() const {
  return weather == Weather::restarts ? 1s : 10s;
}

Time Plan::clock_slack() const { return clocks_differ ? 10s : 0s; }

/// Best-effort mode needs clocks that agree within 2 s, including their drift during the run.
Time Plan::draw_clock_skew() const {
  const Time skew = has_best_effort() ? 900ms - between(1ms, 900ms) : between(1ms, 24h);
  return skew * one_of({-1, 1});
}

Time Plan::draw_long_delay() const {
  const Time lease = chance(0.5) ? Time(0) : longest_lease;
  return lease + between(2s, 5s);
}

}  // namespace workload
