// Faults of the system that the simulator can cause.
#include <string>

#include "scenario.hpp"
#include "support/message_of.hpp"

namespace interposed_test {
namespace {

// Fault: the resolver hangs for the name of one server. Promise: acquires there fail in time, and
// leases at other servers are renewed.
TEST(Resolver, HangsForOneServerAlone) {
  sim::Server gone;
  const sim::Server well;
  sim::set_name("locks", {gone.ip()});
  const mcl::MemcachedClient named("locks:" + std::to_string(gone.port()));
  mcl::Lock first(named, "key", {.renew = true});
  mcl::Lock second(mcl::MemcachedClient(well.address()), "key", {.renew = true});
  first.lock();
  second.lock();
  const auto lost = second.lost();
  gone.stop();
  sim::set_name("locks", {gone.ip()}, 1min);
  EXPECT_EQ(first.release(), mcl::Release::unavailable);
  const auto fails = [&] {
    const std::string message =
        message_of<mcl::Unavailable>([&] { (void)mcl::Lock(named, "key").try_lock(); });
    EXPECT_NE(message.find("locks"), std::string::npos) << message;
  };
  for (; sim::now() < 40s; sim::sleep(1s)) {
    EXPECT_TRUE(sim::is_within(sim::time_of(fails), 0s, 1'010ms));
  }
  EXPECT_FALSE(lost.stop_requested());
  EXPECT_EQ(second.release(), mcl::Release::released);
  gone.start();
  sim::set_name("locks", {gone.ip()});
  sim::sleep(1min);  // the last look-up that hangs ends
  EXPECT_EQ(mcl::inspect(named, "key"), std::nullopt);
}

}  // namespace
}  // namespace interposed_test
