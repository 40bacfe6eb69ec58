// Threads and event loops with more requests than connections share their round trips.
#include <deque>

#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/lock_once.hpp"
#include "support/recorder.hpp"

namespace sharing_test {
namespace {

class Sharing : public testing::Test {
 protected:
  static constexpr int count = 64;

  Sharing() {
    warm_up(client);
    for (int number = 0; number < count; ++number)
      locks.emplace_back(client, "key" + std::to_string(number));
    sim::faults.latency = 1ms;
  }
  void in_threads(const std::function<void(mcl::Lock&)>& use) {
    std::vector<std::jthread> threads;
    for (mcl::Lock& lock : locks) threads.emplace_back([&] { use(lock); });
  }
  /// Starts an operation for each lock, and returns them.
  template <class Start>
  auto on_loop(const Start& start) {
    std::vector<decltype(start(locks.front()))> all;
    for (mcl::Lock& lock : locks) all.push_back(start(lock));
    return all;
  }
  static void expect_own_error(const mcl::Lock& lock, const std::function<void()>& call) {
    try {
      call();
      ADD_FAILURE() << "no error";
    } catch (const mcl::Unavailable& error) {
      EXPECT_EQ(error.key(), lock.key());
      EXPECT_NE(std::string(error.what()).find('"' + lock.key() + '"'), std::string::npos)
          << error.what();
    }
  }

  sim::Server server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address(), {.connections = 2, .observer = recorder}};
  std::deque<mcl::Lock> locks;
};

TEST_F(Sharing, ThreadsNeedFarFewerRoundTripsThanLocks) {
  in_threads([](mcl::Lock& lock) {
    for (int round = 0; round < 10; ++round) {
      lock.lock();
      if (round % 2 == 0) {
        lock.unlock();
      } else {
        EXPECT_EQ(lock.release(), mcl::Release::released);
      }
    }
  });
  EXPECT_LT(recorder->round_trips(), 10 * count / 4);
  for (const mcl::Lock& lock : locks) EXPECT_EQ(server.get("memcachedlock:" + lock.key()), "");
}

TEST_F(Sharing, EachReleaseHasItsOwnOutcome) {
  in_threads([&](mcl::Lock& lock) {
    lock.lock();
    const bool is_broken = sim::chance(0.3);
    if (is_broken) server.ask("delete memcachedlock:" + lock.key());
    EXPECT_EQ(lock.release(), is_broken ? mcl::Release::lost : mcl::Release::released);
  });
}

TEST_F(Sharing, AServerThatHangsCostsEachThreadItsOwnLimit) {
  server.pause();
  in_threads([](mcl::Lock& lock) {
    sim::sleep(sim::between(1ms, 3s));
    const sim::Time took = sim::time_of([&] { expect_own_error(lock, [&] { lock.lock(); }); });
    EXPECT_LT(took, 2'020ms);
  });
  server.resume();
  sim::sleep(2s);
  in_threads([](mcl::Lock& lock) { EXPECT_TRUE(lock.try_lock()); });
}

TEST_F(Sharing, AnEventLoopNeedsFarFewerRoundTripsThanLocks) {
  const int before = recorder->round_trips();
  for (auto& one : on_loop([](mcl::Lock& lock) { return event_loop::acquire(lock); }))
    EXPECT_TRUE(one.get());
  server.ask("delete memcachedlock:key40");
  int number = 0;
  for (auto& one : on_loop([](mcl::Lock& lock) { return event_loop::release(lock); }))
    EXPECT_EQ(one.get(), number++ == 40 ? mcl::Release::lost : mcl::Release::released);
  EXPECT_LT(recorder->round_trips() - before, count / 3);
}

TEST_F(Sharing, AServerThatHangsCostsAnEventLoopOneLimit) {
  server.pause();
  const sim::Time began = sim::now();
  auto all = on_loop([](mcl::Lock& lock) { return event_loop::acquire(lock); });
  for (std::size_t at = 0; at < all.size(); ++at)
    expect_own_error(locks[at], [&] { all[at].get(); });
  EXPECT_TRUE(sim::is_within(sim::now() - began, 1s, 1'020ms));
}

TEST_F(Sharing, EachReleaseThatFailsNamesItsOwnKey) {
  struct Checker : mcl::Observer {
    void on_event(const mcl::Event& event) override {
      if (event.kind != mcl::EventKind::unavailable) return;
      ++errors;
      EXPECT_TRUE(event.detail.ends_with('"' + std::string(event.key) + "\")")) << event.detail;
    }
    int errors = 0;
  };
  const auto checker = std::make_shared<Checker>();
  const mcl::MemcachedClient checked(server.address(), {.observer = checker});
  locks.clear();
  for (int number = 0; number < 6; ++number)
    locks.emplace_back(checked, "key" + std::to_string(number)).lock();
  server.pause();
  for (auto& one : on_loop([](mcl::Lock& lock) { return event_loop::release(lock); }))
    EXPECT_EQ(one.get(), mcl::Release::unavailable);
  EXPECT_GE(checker->errors, 6);
}

}  // namespace
}  // namespace sharing_test
