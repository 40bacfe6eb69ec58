#include "workload/fleet.hpp"

#include <algorithm>
#include <memcachedlock/client.hpp>

#include "simulator/network_faults.hpp"
#include "simulator/random.hpp"
#include "simulator/trace.hpp"

namespace workload {

namespace {

using namespace std::chrono_literals;

std::string name_of(std::size_t at) { return fmt::format("memcached-{}", at); }

}  // namespace

sim::Clock draw_clock(const Plan& plan, sim::Role role) {
  sim::Clock clock{.boot = sim::between(100s, 1'000h)};
  constexpr int most_ppm = 499;  // so that two clocks differ by just under 0.1 %
  if (plan.clocks_use_margin) clock.ppm = role == sim::Role::server ? most_ppm : -most_ppm;
  if (!plan.clocks_differ) return clock;
  // A server's clock must be within 1 s of every best-effort client's clock.
  if (role != sim::Role::server || !plan.has_best_effort()) clock.wall = plan.draw_clock_skew();
  if (!plan.clocks_use_margin) clock.ppm = sim::one_of({-most_ppm, 0, most_ppm});
  return clock;
}

Fleet::Fleet(const Plan& plan)
    : has_names_(plan.has_names),
      is_remote_(plan.is_remote),
      allows_evictions_(plan.allows_evictions) {
  for (std::size_t at = 0; at <= plan.servers; ++at) {
    servers_.push_back(&add(draw_clock(plan, sim::Role::server), /*is_new=*/false));
    publish_name(at);
  }
  const memcachedlock::MemcachedClient client(list(0, plan.servers));
  for (std::size_t key = 0; key < plan.keys.size() && plan.move == Move::none; ++key) {
    if (plan.keys[key] != Usage::majority)
      homes_[key] = client.server_of(key_name(key)).to_string();
  }
}

sim::Server& Fleet::add(sim::Clock clock, bool is_new) {
  const std::string_view network = is_remote_ ? "192.0.2" : "127.0.0";
  return all_.emplace_back(sim::ServerOptions{.ip = fmt::format("{}.{}", network, all_.size() + 1),
                                              .port = 11'211,
                                              .clock = clock,
                                              .is_in_container = sim::chance(0.3),
                                              .is_new = is_new,
                                              .allows_evictions = allows_evictions_});
}

std::string Fleet::address(std::size_t at) const {
  return has_names_ ? name_of(at) + ":11211" : servers_.at(at)->address();
}

std::string Fleet::list(std::size_t first, std::size_t end) const {
  std::string text = address(first);
  for (std::size_t at = first + 1; at < end; ++at) text += ',' + address(at);
  return text;
}

void Fleet::stop(std::size_t at) {
  memory_losses_.emplace_back(sim::now(), at);
  sim::chance(0.3) ? servers_.at(at)->power_off() : servers_.at(at)->stop();
}

void Fleet::flush(std::size_t at) {
  memory_losses_.emplace_back(sim::now(), at);
  servers_.at(at)->ask("flush_all");
}

void Fleet::replace(std::size_t at) {
  const sim::Server& former = *servers_.at(at);
  servers_[at] = &add(former.host().clock, /*is_new=*/true);
  is_one_silent_ = is_one_silent_ || former.host().is_off;
  servers_[at]->after_command = former.after_command;
  servers_[at]->lets_pass = former.lets_pass;
  publish_name(at);
}

void Fleet::publish_name(std::size_t at, sim::Time delay) const {
  if (has_names_) sim::set_name(name_of(at), {servers_.at(at)->ip()}, delay);
}

void Fleet::withdraw_name(std::size_t at) const { sim::set_name(name_of(at), {}); }

bool Fleet::may_keep(std::size_t at, std::size_t key) const {
  return !homes_.contains(key) || homes_.at(key) == address(at);
}

long Fleet::memory_losses_since(sim::Time time) const {
  return std::ranges::count_if(memory_losses_, [&](const auto& one) { return one.first >= time; });
}

sim::Time Fleet::next_memory_loss(sim::Time since, std::optional<std::size_t> key) const {
  for (const auto& [time, at] : memory_losses_) {
    if (time >= since && (!key || may_keep(at, *key))) return time;
  }
  return sim::never;
}

}  // namespace workload
