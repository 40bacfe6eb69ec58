#include "scenario.hpp"

#include "simulator/network.hpp"
#include "support/reserved_port.hpp"
#include "wire/record.hpp"

/// Lets FaultProxy run in a scenario.
int reserve_port() { return sim::unused_port(); }

namespace sim {

void await(const std::function<bool()>& condition, const char* file, int line) {
  for (const Time limit = now() + 10min; !condition(); sleep(1ms)) {
    if (now() > limit) fail("{}:{}: the condition has not become true", file, line);
  }
}

Time time_of(const std::function<void()>& call) {
  const Time begin = now();
  call();
  return now() - begin;
}

int waiters(const Server& server, const std::string& key) {
  const auto record = mcl::detail::Record::parse(server.get("memcachedlock:" + key));
  return record ? static_cast<int>(record->waiters()) : 0;
}

testing::AssertionResult is_within(Time time, Time least, Time most) {
  const bool is_in = least <= time && time <= most;
  return testing::AssertionResult(is_in)
         << fmt::format("{:.6f} s is {}within {:.6f} s to {:.6f} s", in_seconds(time),
                        is_in ? "" : "not ", in_seconds(least), in_seconds(most));
}

}  // namespace sim
