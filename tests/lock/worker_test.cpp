// LockedWorker: one worker leads, and it may fork, exit, or be ended from any thread.
#include "memcachedlock/worker.hpp"

#include <gtest/gtest.h>
#include <unistd.h>

#include <atomic>
#include <condition_variable>
#include <functional>
#include <memory>
#include <mutex>
#include <thread>

#include "memcachedlock/memcachedlock.hpp"
#include "support/between_processes.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"
#include "support/recorder.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace worker_test {
namespace {

/// Works until it is asked to stop.
void work(const std::stop_token& stop) {
  std::mutex mutex;
  std::condition_variable_any never;
  std::unique_lock guard(mutex);
  never.wait(guard, stop, [] { return false; });
}

/// Waits until a stop callback has run, because a callback that is destroyed before it is called
/// never runs.
void work_until(const std::atomic<bool>& called) {
  while (!called) std::this_thread::sleep_for(1ms);
}

class Worker : public testing::Test {
 protected:
  LocalServer server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client = patient_client(server.address(), {.observer = recorder});
};

TEST_F(Worker, OneOfThemLeads) {
  std::atomic<int> inside{0};
  std::atomic<int> most{0};
  const auto function = [&](std::stop_token stop) {
    most = std::max(most.load(), ++inside);
    work(stop);
    --inside;
  };
  auto one = std::make_unique<mcl::LockedWorker>(client, "key", function);
  ASSERT_TRUE(eventually([&] { return one->is_leader(); }));
  EXPECT_TRUE(one->fencing_token());
  EXPECT_LE(*one->leading_since(), std::chrono::system_clock::now());
  mcl::LockedWorker two(client, "key", function);
  ASSERT_TRUE(eventually([&] { return recorder->count(mcl::EventKind::contended) == 1; }));
  EXPECT_FALSE(two.is_leader());
  EXPECT_FALSE(two.fencing_token());
  EXPECT_FALSE(two.leading_since());
  one.reset();
  EXPECT_TRUE(eventually([&] { return two.is_leader() && inside == 1; }));
  EXPECT_EQ(most, 1);
  EXPECT_EQ(recorder->count(mcl::EventKind::leading), 2);
  EXPECT_EQ(recorder->count(mcl::EventKind::stepped_down), 1);
}

TEST_F(Worker, ItStepsDownOnRequest) {
  mcl::WorkerOptions patient;
  patient.pause = 1h;
  mcl::LockedWorker one(client, "key", work, patient);
  ASSERT_TRUE(eventually([&] { return one.is_leader(); }));
  mcl::LockedWorker two(client, "key", work);
  one.step_down();
  EXPECT_TRUE(eventually([&] { return two.is_leader(); }));
  EXPECT_FALSE(one.is_leader());
  one.step_down();
}

TEST_F(Worker, EndsWhileItWaits) {
  mcl::Lock held(client, "key");
  held.lock();
  {
    const mcl::LockedWorker worker(client, "key", work);
    ASSERT_TRUE(eventually([&] { return recorder->count(mcl::EventKind::contended) == 1; }));
  }
  EXPECT_EQ(held.release(), mcl::Release::released);
  EXPECT_TRUE(server.has_lost("memcachedlock:key"));
}

// Fault: a stop callback calls exit() while the worker is a static object. Promise: the process
// ends.
TEST_F(Worker, ACallbackOfItsStopMayEndTheProcess) {
  const pid_t child = fork();
  if (child == 0) {
    static const mcl::LockedWorker worker(client, "key",
                                          [&](const std::stop_token& stop) {
                                            static const std::stop_callback on_stop(
                                                stop, [] { std::exit(0); });
                                            (void)server.ask("delete memcachedlock:key");
                                            work(std::stop_token());
                                          },
                                          {.timeout = 1s});
    std::this_thread::sleep_for(1h);
  }
  EXPECT_TRUE(ended_well(child));
}

/// Forks once, as soon as a worker waits.
class ForksAsItWaits : public Recorder {
 public:
  void on_event(const mcl::Event& event) override {
    Recorder::on_event(event);
    if (event.kind == mcl::EventKind::contended && child == -1) child = fork();
  }
  std::atomic<pid_t> child{-1};
};

TEST_F(Worker, ACopyOfOneThatWaitsKeepsNothing) {
  mcl::Lock other(client, "key");
  other.lock();
  const auto forks = std::make_shared<ForksAsItWaits>();
  {
    const auto its = patient_client(server.address(), {.observer = forks});
    const mcl::LockedWorker worker(its, "key", work, {.timeout = 1h});
    ASSERT_TRUE(eventually([&] { return forks->child > 0; }));
  }
  other.unlock();
  EXPECT_TRUE(ended_well(forks->child));
  EXPECT_TRUE(other.try_lock_for(patience));  // not after the worker's lease
}

TEST_F(Worker, CallbacksOfItsStopMayAskIt) {
  std::atomic<bool> made{false};
  std::atomic<bool> asked{false};
  std::unique_ptr<mcl::LockedWorker> worker;
  worker = std::make_unique<mcl::LockedWorker>(client, "key", [&](std::stop_token stop) {
    while (!made) std::this_thread::yield();
    const std::stop_callback on_stop(stop, [&] {
      (void)worker->is_leader();
      asked = true;
    });
    work_until(asked);
  });
  made = true;
  ASSERT_TRUE(eventually([&] { return worker->is_leader(); }));
  worker->step_down();
  EXPECT_TRUE(eventually([&] { return asked.load(); }));
}

TEST_F(Worker, AFunctionThatForksMakesNoSecondOne) {
  const Shared<std::atomic<pid_t>> child;
  const mcl::LockedWorker worker(client, "key", [&](const std::stop_token& stop) {
    const pid_t made = fork();
    if (made == 0) return;
    *child = made;
    work(stop);
  });
  ASSERT_TRUE(eventually([&] { return child->load() != 0; }));
  EXPECT_TRUE(worker.is_leader());
  EXPECT_TRUE(ended_well(*child));
  EXPECT_TRUE(worker.is_leader());
}

TEST_F(Worker, MayBeEndedByItsOwnFunction) {
  std::unique_ptr<mcl::LockedWorker> worker;
  std::atomic<bool> made{false};
  std::atomic<bool> ended{false};
  worker = std::make_unique<mcl::LockedWorker>(client, "key", [&](const std::stop_token& stop) {
    while (!made) std::this_thread::yield();
    worker.reset();
    ended = stop.stop_requested();
  });
  made = true;
  EXPECT_TRUE(eventually([&] { return ended.load(); }));
  EXPECT_TRUE(eventually([&] { return server.get("memcachedlock:key").empty(); }));
}

TEST_F(Worker, MayBeEndedByACallbackOfItsLoss) {
  std::unique_ptr<mcl::LockedWorker> worker;
  std::atomic<bool> made{false};
  std::atomic<bool> ended{false};
  const auto function = [&](const mcl::Lease& lease, const std::stop_token& stop) {
    while (!made) std::this_thread::yield();
    const std::stop_callback on_loss(lease.lost(), [&] {
      worker.reset();
      ended = true;
    });
    (void)server.ask("delete memcachedlock:key");
    work(stop);
  };
  worker = std::make_unique<mcl::LockedWorker>(client, "key", function,
                                               mcl::WorkerOptions{.timeout = 1s});
  made = true;
  EXPECT_TRUE(eventually([&] { return ended.load(); }));
  EXPECT_TRUE(eventually([&] { return server.get("memcachedlock:key").empty(); }));
}

TEST_F(Worker, AsManyWorkAsThereAreSlots) {
  mcl::WorkerOptions options;
  options.slots = 2;
  const mcl::LockedWorker one(client, "key", work, options);
  const mcl::LockedWorker two(client, "key", work, options);
  EXPECT_TRUE(eventually([&] { return one.is_leader() && two.is_leader(); }));
  const mcl::LockedWorker three(client, "key", work, options);
  EXPECT_TRUE(eventually([&] { return recorder->count(mcl::EventKind::contended) >= 1; }));
  EXPECT_FALSE(three.is_leader());
}

TEST_F(Worker, AForkedChildHasNone) {
  mcl::LockedWorker worker(client, "key", work);
  ASSERT_TRUE(eventually([&] { return worker.is_leader(); }));
  EXPECT_TRUE(ended_well(in_child([&] {
    if (worker.is_leader() || worker.leading_since() || worker.fencing_token()) return false;
    worker.step_down();
    worker.~LockedWorker();  // must return
    return true;
  })));
  EXPECT_TRUE(worker.is_leader());
}

TEST_F(Worker, BadOptionsAreRefused) {
  const auto made = [&](const mcl::WorkerOptions& options) {
    const mcl::LockedWorker worker(client, "key", work, options);
  };
  mcl::WorkerOptions options;
  options.margin = -1ms;
  EXPECT_THROW(made(options), mcl::InvalidOption);
  options.margin = options.timeout / 2 + 1ms;
  EXPECT_THROW(made(options), mcl::InvalidOption);
  options = {};
  options.pause = std::chrono::milliseconds::max();
  EXPECT_THROW(made(options), mcl::InvalidOption);
  options.pause = 0ms;
  EXPECT_THROW(made(options), mcl::InvalidOption);
  options = {};
  options.timeout = 0ms;
  EXPECT_THROW(made(options), mcl::InvalidOption);
  EXPECT_THROW(mcl::LockedWorker(client, "", work), mcl::InvalidKey);
  const std::function<void(std::stop_token)> none;
  EXPECT_THROW(mcl::LockedWorker(client, "key", none), mcl::InvalidOption);
}

}  // namespace
}  // namespace worker_test
