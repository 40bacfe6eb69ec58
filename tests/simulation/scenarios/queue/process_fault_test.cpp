// Holders that are killed, stopped or starved.
#include <latch>

#include "scenario.hpp"

namespace process_fault_test {
namespace {

class ProcessFaults : public testing::Test {
 protected:
  [[nodiscard]] mcl::MemcachedClient client(std::shared_ptr<mcl::Observer> observer = {}) const {
    return mcl::MemcachedClient(server.address(), {.observer = std::move(observer)});
  }
  sim::Server server;
};

// Fault: a holder that renews its lease is killed. Promise: the next waiter gets the lock when the
// lease has ended, or up to 4.5 s later.
TEST_F(ProcessFaults, AKilledHolderKeepsTheLockNoLongerThanItsLease) {
  sim::Time end_of_lease{};
  sim::Process([&] {
    mcl::Lock lock(client(), "key", {.renew = true});
    lock.lock();
    sim::sleep(sim::between(1s, 1min));
    end_of_lease = sim::now() + lock.remaining();
    sim::this_process::kill();
  }).join();
  mcl::Lock next(client(), "key");
  next.lock();
  EXPECT_TRUE(sim::is_within(sim::now() - end_of_lease, 0s, 4'500ms));
  EXPECT_EQ(next.release(), mcl::Release::released);
}

// Fault: a holder is stopped until another client has the lock, and then goes on. Promise: it finds
// its lease lost at once. Its fencing token is the lower one, and its release leaves the new holder
// alone.
TEST_F(ProcessFaults, AStoppedHolderFindsItsLeaseLost) {
  for (const bool renew : {false, true}) {
    mcl::FencingToken next_token;
    const sim::Process holder([&] {
      mcl::Lock lock(client(), "key", {.renew = renew});
      lock.lock();
      const auto lost = lock.lost();
      sim::this_process::pause(sim::never);
      EXPECT_FALSE(lock.owns_lock());
      EXPECT_EQ(lock.remaining(), 0ms);
      EXPECT_LT(lock.fencing_token(), next_token);
      EXPECT_FALSE(lock.extend());
      sim::sleep(1ms);
      EXPECT_TRUE(lost.stop_requested());
      EXPECT_EQ(lock.release(), mcl::Release::lost);
    });
    sim::sleep(10ms);
    mcl::Lock next(client(), "key");
    EXPECT_TRUE(sim::is_within(sim::time_of([&] { next.lock(); }), 30s, 34'500ms));
    next_token = next.fencing_token();
    holder.resume();
    holder.join();
    EXPECT_EQ(next.release(), mcl::Release::released);
  }
}

/// Blocks the background thread when that reports an extension.
struct Obstacle : mcl::Observer {
  void on_event(const mcl::Event& event) override {
    if (event.kind == mcl::EventKind::extended) open.wait();
  }
  std::latch open{1};
};

// Fault: the thread that renews leases is blocked. Promise: the holder is notified of its loss
// before another client can acquire the lock.
TEST_F(ProcessFaults, ARenewalThatGetsNoFurtherIsALoss) {
  const auto obstacle = std::make_shared<Obstacle>();
  mcl::Lock lock(client(obstacle), "key", {.renew = true});
  lock.lock();
  const auto lost = lock.lost();
  const sim::Process other([&] {
    mcl::Lock next(client(), "key");
    EXPECT_TRUE(sim::is_within(sim::time_of([&] { next.lock(); }), 40s, 44'500ms));
    sim::sleep(10s);
    EXPECT_EQ(next.release(), mcl::Release::released);
  });
  sim::sleep(39'490ms);  // the only renewal was after 10 s
  EXPECT_FALSE(lost.stop_requested());
  sim::sleep(20ms);
  EXPECT_TRUE(lost.stop_requested());
  EXPECT_FALSE(lock.owns_lock());
  sim::sleep(5s);
  obstacle->open.count_down();
  EXPECT_EQ(lock.release(), mcl::Release::lost);
}

// Fault: a lock is released at any moment of a renewal. Promise: nothing is sent for it afterwards.
TEST_F(ProcessFaults, NothingIsSentAfterTheRelease) {
  const auto shared = client();
  for (int round = 0; round < 20; ++round) {
    mcl::Lock lock(shared, "key", {.renew = true});
    lock.lock();
    // A renewal begins every 10 s, and takes up to three round trips.
    sim::sleep(sim::one_of({10s, 20s}) - 300us);
    sim::sleep(sim::between(10us, 2ms));
    EXPECT_EQ(lock.release(), mcl::Release::released);
    server.after_command = [](auto command, auto /*key*/) { ADD_FAILURE() << command; };
    sim::sleep(30s);
    server.after_command = nullptr;
    EXPECT_EQ(server.get("memcachedlock:key"), "");
  }
}

}  // namespace
}  // namespace process_fault_test
