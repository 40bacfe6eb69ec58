// What a scenario can do to the network: partitions, and host names.
#pragma once

#include <string>
#include <vector>

#include "simulator/process.hpp"

namespace sim {

/// Stands for each host.
constexpr const Host* anyone = nullptr;

/// Drops the packets in one direction for some time. TCP sends them again, with its back-off.
void drop_packets(const Host* from, const Host* to, Time length = never);
/// Drops the packets in both directions.
void partition(const Host* one, const Host* other, Time length = never);
/// Ends all partitions.
void heal_network();

/// Lets a host name lead to these addresses, or to none. A look-up of it takes `delay`.
void set_name(const std::string& name, std::vector<std::string> addresses, Time delay = 200us);

}  // namespace sim
