// Which connection a renewal uses.
#include <string>

#include "scenario.hpp"
#include "support/fault_proxy.hpp"

namespace answers_test {
namespace {

// A new connection begins with `stats`. The lease is short, because after a second the client also
// reads the server's clock by that command.
TEST(Answers, ToAFirstRenewalNeedNoNewConnection) {
  const sim::Server server;
  FaultProxy proxy(server.port());
  mcl::Lock lock(mcl::MemcachedClient(proxy.address()), "key", {.timeout = 900ms, .renew = true});
  lock.lock();
  proxy.arm({});
  sim::await([&] { return proxy.requests().find("cas ") != std::string::npos; });
  EXPECT_EQ(proxy.requests().find("stats"), std::string::npos) << proxy.requests();
}

}  // namespace
}  // namespace answers_test
