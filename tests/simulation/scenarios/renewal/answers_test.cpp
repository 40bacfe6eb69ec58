// Which connection a renewal uses, and which answer it believes.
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

// Fault: an answer breaks off after the record, and the lock is broken before the request is sent
// again. Promise: nothing of the first answer counts.
TEST(Answers, ThatBreakOffAreForgotten) {
  sim::Server server;
  FaultProxy proxy(server.port());
  const auto protocol = sim::chance(0.5) ? mcl::Protocol::text : mcl::Protocol::binary;
  const mcl::MemcachedClient client(proxy.address(), {.protocol = protocol});
  std::size_t after = 0;
  for (;; after += 8) {
    const std::string key = std::to_string(after);
    mcl::Lock lock(client, key, {.restart_guard = mcl::RestartGuard::off});
    lock.lock();
    server.after_command = [&](std::string_view command, std::string_view /*key*/) {
      if (command == "stats" && proxy.struck()) server.ask("delete memcachedlock:" + key);
    };
    proxy.arm({.fault = FaultProxy::Fault::cut_reply, .after = after});
    const bool is_extended = lock.extend();
    const bool was_cut = proxy.struck();
    server.after_command = nullptr;
    proxy.heal();
    EXPECT_EQ(is_extended, !was_cut) << after;
    if (!was_cut) break;
  }
  EXPECT_GT(after, 200U) << "the cuts have passed the record";
}

}  // namespace
}  // namespace answers_test
