// Proxy: makes a simulated server respond like a proxy in front of several nodes.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "simulator/server.hpp"

namespace behavior {

/// The node that can fail stores every third key, beginning with the first one (`row0/000`).
class Proxy {
 public:
  /// Counts each command in `commands`.
  Proxy(sim::Server& server, long& commands);
  Proxy(const Proxy&) = delete;
  Proxy& operator=(const Proxy&) = delete;

  void kill_node() { time_to_fail_ = sim::Time(0); }
  void hang_node() { time_to_fail_ = std::chrono::milliseconds(400); }
  /// A hung node executes the writes that it has received, although the proxy gave up on them.
  void recover();

 private:
  std::string respond(std::string& input);

  sim::Server& server_;
  long& commands_;
  std::optional<sim::Time> time_to_fail_;  // Set while the node is dead or hung.
  std::vector<std::string> delayed_commands_;
};

}  // namespace behavior
