// The short default lease of with_zlock() is lost only if another client has taken the key.
#include "scenario.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"
#include "support/recorder.hpp"

namespace hidden_lease_test {
namespace {

class HiddenLease : public testing::Test {
 protected:
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return mcl::MemcachedClient(server.address(), {.observer = recorder});
  }
  [[nodiscard]] sim::Process start_writer(const std::function<void()>& work) const {
    return sim::Process([this, work] { mcl::with_zlock<Conflict>(new_client(), "key", work)(); });
  }
  [[nodiscard]] int complaints() const {
    return recorder->count(mcl::EventKind::lost) + recorder->count(mcl::EventKind::warning) +
           recorder->count(mcl::EventKind::proceeded_unlocked);
  }

  sim::Server server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address()};
};

TEST_F(HiddenLease, IsResumedAfterAStall) {
  for (const sim::Time stall : std::initializer_list<sim::Time>{600ms, 6s, 25s}) {
    const sim::Process writer = start_writer([&] {
      sim::this_process::pause(stall);
      mcl::with_zlock<Conflict>(new_client(), "key", [] { sim::sleep(3s); })();
    });
    sim::sleep(stall + 100ms);
    EXPECT_FALSE(mcl::Lock(client, "key").try_lock_for(2s));
  }
  EXPECT_EQ(complaints(), 0);
  EXPECT_EQ(recorder->count(mcl::EventKind::unavailable), 0);
}

TEST_F(HiddenLease, IsResumedIfItBeganOnADatagramInAnOldRecord) {
  mcl::Lock first(client, "key", {.renew = false});
  first.lock();
  const sim::Process writer = start_writer([] { sim::this_process::pause(20s); });
  sim::sleep(25s);
  first.unlock();
  writer.join();
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 0);
}

TEST_F(HiddenLease, IsResumedAfterAStallOfTheServer) {
  const sim::Process writer = start_writer([&] {
    server.pause(3s);
    sim::sleep(8s);
  });
  sim::sleep(4s);
  EXPECT_FALSE(mcl::Lock(client, "key").try_lock_for(3s));
  writer.join();
  EXPECT_EQ(complaints(), 0);
}

TEST_F(HiddenLease, IsReleasedRightAfterAStall) {
  start_writer([] { sim::this_process::pause(5s); }).join();
  EXPECT_EQ(complaints(), 0);
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

TEST_F(HiddenLease, IsLostIfARivalHasComeAndGone) {
  int losses = 0;
  for (const sim::Time further_work : std::initializer_list<sim::Time>{0s, 1s}) {
    const sim::Process writer([&] {
      const auto write = mcl::with_zlock<Conflict>(new_client(), "key", [&](sim::Time stall) {
        if (stall == 0s) return;
        sim::this_process::pause(stall);
        if (further_work > 0s) sim::sleep(further_work);
      });
      write(0s);  // only later releases may skip their answer
      write(6s);
    });
    sim::sleep(5s);
    lock_once(mcl::Lock(client, "key"));
    writer.join();
    EXPECT_EQ(recorder->count(mcl::EventKind::lost), ++losses);
  }
}

TEST_F(HiddenLease, CountsAsLostIfNoAnswerEndsItsLapse) {
  const sim::Process writer = start_writer([] { sim::this_process::pause(2s); });
  sim::sleep(100ms);
  lock_once(mcl::Lock(client, "key"));
  server.stop();
  writer.join();
  EXPECT_EQ(recorder->count(mcl::EventKind::lost), 1);
}

TEST_F(HiddenLease, AtAServerThatHangsDelaysNoTryAtAnother) {
  const sim::Server healthy;
  mcl::Lock other(mcl::MemcachedClient(healthy.address()), "other");
  mcl::with_zlock<Conflict>(new_client(), "key", [&] {
    server.pause(5s);
    EXPECT_LT(sim::time_of([&] { EXPECT_TRUE(other.try_lock_for(50ms)); }), 50ms);
  })();
}

TEST_F(HiddenLease, OfADeadWriterIsPassedByOneTryAsSoonAsAnItemWouldExpire) {
  for (int round = 0; round < 5; ++round) {
    const auto late = new_client();
    sim::sleep(sim::between(1s, 2s));
    lock_once(mcl::Lock(late, "other"));  // reads the server's clock, at any point of its second
    sim::Process([&] {
      const auto own = new_client();
      const auto die = [] { sim::this_process::kill(); };
      mcl::with_zlock<Conflict>(own, "key", mcl::with_zlock<Conflict>(own, "plain", die, 400ms))();
    }).join();
    sim::await([&] { return server.get("memcachedlock:plain").empty(); });
    EXPECT_TRUE(mcl::Lock(late, "key").try_lock());
  }
}

// Fault: a writer stalls under two locks, and then enters the first again.
TEST_F(HiddenLease, IsWidenedBeforeAStrictLockSoThatOneLockOrderHolds) {
  const auto write = [&](sim::Time stall) {
    const auto own = new_client();
    const auto stall_and_enter = [&] {
      sim::this_process::pause(stall);
      mcl::with_rlock(own, "key", [] {})();
    };
    mcl::with_zlock<Conflict>(own, "key", mcl::with_rlock(own, "index", stall_and_enter))();
  };
  const sim::Process writer([&] { EXPECT_LT(sim::time_of([&] { write(900ms); }), 1s); });
  sim::sleep(50ms);
  sim::Process([&] { write(1ms); }).join();
  EXPECT_EQ(complaints(), 0);
}

TEST_F(HiddenLease, IsRenewedInTimeForManyDistantWritersWithWaiters) {
  constexpr std::size_t keys = 400;
  sim::faults.latency = 7ms;
  std::vector<int> writers(keys);
  int passed = 0;
  const auto service = [&] {
    const auto own = new_client();
    lock_once(mcl::Lock(own, "first"));
    const auto key_fn = [](std::size_t key) { return std::to_string(key); };
    const auto write = mcl::with_zlock<Conflict>(own, key_fn, [&](std::size_t key) {
      passed += writers[key]++;
      sim::sleep(1s);
      --writers[key];
    });
    std::vector<std::jthread> threads;
    threads.reserve(keys);
    for (std::size_t key = 0; key < keys; ++key) threads.emplace_back(write, key);
  };
  {
    const sim::Process one(service);
    const sim::Process other(service);
  }
  EXPECT_EQ(passed, 0);
  EXPECT_EQ(complaints(), 0);
}

// At this distance, batches that are sized for the longest key would take longer than the lease.
TEST_F(HiddenLease, IsRenewedInTimeBesideAFewLongKeys) {
  std::vector<std::string> keys(1'000);
  for (std::size_t at = 0; at < keys.size(); ++at)
    keys[at] = std::to_string(at) + std::string(at % 20 == 0 ? 230 : 0, 'k');
  const auto work = [](const mcl::Lease& lease) {
    sim::faults.latency = 9ms;
    sim::sleep(3s);
    EXPECT_TRUE(lease.owns_lock());
  };
  mcl::with_zlock<Conflict>(client, keys, work, {.timeout = 1s, .renew = true})();
}

}  // namespace
}  // namespace hidden_lease_test
