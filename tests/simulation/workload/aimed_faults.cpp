#include "workload/aimed_faults.hpp"

#include "simulator/random.hpp"
#include "simulator/trace.hpp"

namespace workload {

AimedFaults::AimedFaults(const Plan& plan, Fleet& fleet) : plan_(plan), fleet_(fleet) {
  for (std::size_t at = 0; at < fleet.size(); ++at) {
    fleet[at].lets_pass = [this, at](const sim::Host& client) {
      std::uint64_t& left = countdowns_[client.number];
      return left == 0 || --left > 0 || sim::now() >= plan_.length || strike(at);
    };
  }
}

void AimedFaults::aim_at(const sim::Host& host, std::string_view step, unsigned requests) {
  if (!plan_.has_aimed_faults) return;
  sim::count(fmt::format("fault: aimed at {}", step));
  countdowns_[host.number] = 1 + sim::below(2ULL * requests);
}

bool AimedFaults::strike(std::size_t server) {
  sim::note("an aimed fault strikes");
  if (plan_.loses_memory() && plan_.move == Move::none && sim::chance(0.2)) {
    fleet_.flush(server);
    return true;
  }
  if (sim::chance(0.4)) return false;
  sim::sleep(plan_.draw_long_delay());
  return sim::chance(0.8);
}

}  // namespace workload
