// How long a waiter has to confirm its grant.
#include "rules/waiter_timing.hpp"

#include "holder_fixture.hpp"

namespace holder_fixture::waiter_timing_test {
namespace {

TEST(WaiterTiming, AllowsOneLeaseWithinLimits) {
  using Case = std::pair<std::chrono::milliseconds, std::chrono::milliseconds>;
  for (const auto& [lease, timeout] : {Case{10ms, 200ms}, Case{1s, 1s}, Case{30s, 2s}}) {
    Entry waiter = entry("A");
    waiter.lease = lease;
    EXPECT_EQ(grant_confirmation_timeout(waiter), timeout) << lease;
  }
}

}  // namespace
}  // namespace holder_fixture::waiter_timing_test
