// Rules of leases and restarts whose absence no random run notices.
#include <deque>

#include "scenario.hpp"
#include "support/fault_proxy.hpp"
#include "support/lock_types.hpp"
#include "support/message_of.hpp"
#include "support/recorder.hpp"

namespace quiet_rules_test {
namespace {

class QuietRules : public testing::Test {
 protected:
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return mcl::MemcachedClient(server.address(), {.observer = recorder});
  }
  void hold(int count, const mcl::LockOptions& options, sim::Time between) {
    for (int number = 0; number < count; ++number, sim::sleep(between))
      locks.emplace_back(client, std::to_string(number), options).lock();
  }

  sim::Server server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client = new_client();
  std::deque<mcl::Lock> locks;
};

// The holder knows of the waiter, so it leaves by a word, which finds no record. There are several
// rounds, because its renewal may notice the loss first.
TEST_F(QuietRules, AReleaseAfterALapseTakesAMissingRecordForALoss) {
  for (int round = 1; round <= 10; ++round) {
    const sim::Process writer([&] {
      mcl::with_zlock<Conflict>(new_client(), "key", [] {
        sim::sleep(200ms);
        sim::this_process::pause(1'500ms);
      })();
    });
    sim::sleep(50ms);
    mcl::with_lock(client, "key", [] {})();
    writer.join();
    EXPECT_EQ(recorder->count(mcl::EventKind::lost), round);
  }
}

TEST_F(QuietRules, AnExtensionKeepsTheLongerFirstLeaseOfADistantServer) {
  sim::faults.latency = 20ms;
  mcl::ZLock<Conflict> lock(client, "key", {.first_lease = 200ms});
  lock.lock();
  ASSERT_TRUE(lock.extend());
  EXPECT_GT(lock.remaining(), 500ms);
}

// A batch keeps the restart watch from all of its entries.
TEST_F(QuietRules, ABatchHasFewEntriesThatMayReturn) {
  hold(200, {.renew = true}, 0s);
  sim::sleep(9'800ms);
  server.pause(500ms);
  int largest = 0;
  server.after_command = [&, writes = std::make_shared<int>()](std::string_view command,
                                                               std::string_view) {
    *writes = command == "cas" ? *writes + 1 : 0;
    largest = std::max(largest, *writes);
  };
  sim::sleep(1s);
  server.after_command = nullptr;
  EXPECT_EQ(largest, 32);
}

TEST_F(QuietRules, RenewalsPauseTogetherAfterAFailure) {
  hold(200, {.renew = true, .restart_guard = mcl::RestartGuard::off}, 5ms);
  const auto requests = std::make_shared<int>();
  server.lets_pass = [requests](const sim::Host&) { return ++*requests, false; };
  sim::sleep(10s);
  EXPECT_GT(*requests, 0);
  EXPECT_LT(*requests, 40);
}

TEST_F(QuietRules, AnEpochThatComesBackIsASecondServer) {
  const sim::Server other;
  const int port = reserve_port();
  std::optional<FaultProxy> balancer(std::in_place, server.port(), port);
  const auto write =
      mcl::with_zlock<Conflict>(mcl::MemcachedClient(balancer->address()), "key", [] {});
  for (const int next : {other.port(), server.port()}) {
    write();
    sim::sleep(1s);
    balancer.emplace(next, port);
  }
  EXPECT_NE(message_of<mcl::ServersDiffer>(write).find("has reappeared"), std::string::npos);
}

}  // namespace
}  // namespace quiet_rules_test
