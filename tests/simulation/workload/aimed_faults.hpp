// AimedFaults: faults at one chosen request of a step that needs many. Faults that strike by chance
// seldom meet the later requests of a rare step.
#pragma once

#include <map>
#include <string_view>

#include "workload/fleet.hpp"

namespace workload {

class AimedFaults {
 public:
  AimedFaults(const Plan& plan, Fleet& fleet);

  /// Chooses one of the next `requests` requests of a host, if the plan has aimed faults.
  void aim_at(const sim::Host& host, std::string_view step, unsigned requests);

 private:
  /// Runs in the thread of the server. Returns whether the connection goes on.
  bool strike(std::size_t server);

  const Plan& plan_;
  Fleet& fleet_;
  std::map<int, std::uint64_t> countdowns_;  // by host, in requests and answers
};

}  // namespace workload
