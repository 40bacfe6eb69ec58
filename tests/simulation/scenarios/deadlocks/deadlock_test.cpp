// Nested calls under soft locks end a true deadlock at once, and pass nothing else.
#include <deque>
#include <mutex>

#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/fault_proxy.hpp"
#include "support/lock_types.hpp"
#include "three_servers.hpp"

namespace deadlock_test {
namespace {

class Deadlock : public ThreeServers {
 protected:
  /// Holds `outer` for 20 ms, and then makes a nested call for `inner`. Counts the calls that run
  /// unlocked.
  void nest(const std::string& outer, const std::string& inner, sim::Time work_after = 0s) {
    const auto own = new_client();
    mcl::with_zlock<Conflict>(own, outer, [&] {
      sim::sleep(20ms);
      write(own, inner);
      sim::sleep(work_after);
    })();
  }
  template <class Keys = std::string>
  void write(const mcl::MemcachedClient& own, const Keys& keys) {
    const auto count = [&](const mcl::Lease& lease) { unlocked += lease.owns_lock() ? 0 : 1; };
    mcl::with_zlock<Conflict>(own, keys, count, inner_options)();
  }
  static sim::Time time_of_processes(const std::vector<std::function<void()>>& mains) {
    return sim::time_of([&] {
      std::deque<sim::Process> processes;
      for (const auto& main : mains) processes.emplace_back(main);
    });
  }
  sim::Time time_crosswise() {
    return time_of_processes({[&] { nest("a", "b"); }, [&] { nest("b", "a"); }});
  }

  mcl::ZLockOptions inner_options;
  int unlocked = 0;
};

TEST_F(Deadlock, OfTwoProcessesEndsAtOnceWithAWarning) {
  sim::standard_error().clear();
  EXPECT_TRUE(sim::is_within(time_crosswise(), 120ms, 150ms));
  EXPECT_GE(unlocked, 1);
  EXPECT_TRUE(contains(sim::standard_error(), "to break a deadlock"));
  EXPECT_TRUE(contains(sim::standard_error(), "\"a\""));
  EXPECT_TRUE(contains(sim::standard_error(), "\"b\""));
}

TEST_F(Deadlock, OfManyThreadsEndsAtOnce) {
  constexpr int count = 20;
  const sim::Time time = sim::time_of([&] {
    std::vector<std::jthread> threads;
    for (int at = 0; at < count; ++at) {
      threads.emplace_back([&, at] {
        mcl::ZLock<Conflict> outer(client, std::to_string(at), {.renew = true});
        const std::lock_guard held(outer);
        sim::sleep(100ms + at * 50ms);
        write(client, std::to_string((at + 1) % count));
      });
    }
  });
  EXPECT_TRUE(sim::is_within(time, 1'150ms, 1'300ms));
  EXPECT_GE(unlocked, 1);
}

TEST_F(Deadlock, WithTheEarlierKeysOfASetEndsAtOnce) {
  const auto lock_set = [&] {
    sim::sleep(15ms);
    write(new_client(), std::vector<std::string>{"a", "b"});
  };
  const auto nest_slowly = [&] {
    const auto own = new_client();
    mcl::with_lock(own, "b", [&] { sim::sleep(50ms), write(own, "a"); })();
  };
  EXPECT_TRUE(sim::is_within(time_of_processes({lock_set, nest_slowly}), 150ms, 200ms));
}

TEST_F(Deadlock, InAnOuterTransactionRunsTheFunction) {
  inner_options.transaction = mcl::Transaction::outside;
  EXPECT_TRUE(sim::is_within(time_crosswise(), 120ms, 1'300ms));
  EXPECT_GE(unlocked, 1);
}

TEST_F(Deadlock, OfStrictLocksLastsForALease) {
  inner_options.on_unavailable = mcl::OnUnavailable::fail;
  EXPECT_TRUE(sim::is_within(time_crosswise(), 30s, 35s));
  EXPECT_EQ(unlocked, 0);
}

TEST_F(Deadlock, OfCallsWithATimeLimitEndsByThat) {
  inner_options.max_wait = 2s;
  const auto times_out = [&] { EXPECT_THROW(nest("a", "b"), mcl::TimedOut); };
  const auto outlasts_it = [&] {
    const auto own = new_client();
    mcl::with_zlock<Conflict>(own, "b", [&] {
      sim::sleep(50ms);
      write(own, "a");
    })();
  };
  EXPECT_TRUE(sim::is_within(time_of_processes({times_out, outlasts_it}), 2s, 2'100ms));
  EXPECT_EQ(unlocked, 0);
}

TEST_F(Deadlock, OfThreadsThatShareTheLockObjectsLastsForALease) {
  mcl::ZLock<Conflict> a(client, "a");
  mcl::ZLock<Conflict> b(client, "b");
  const auto lock_both = [](mcl::BasicLock& first, mcl::BasicLock& second) {
    const std::lock_guard outer(first);
    sim::sleep(20ms);
    const std::lock_guard inner(second);
  };
  const sim::Time time = sim::time_of([&] {
    const std::jthread other([&] { lock_both(a, b); });
    lock_both(b, a);
  });
  EXPECT_TRUE(sim::is_within(time, 30s, 35s));
}

TEST_F(Deadlock, IsNotSeenInALongChainOfWaits) {
  const sim::Process slow = hold_elsewhere("d", 20s);
  const sim::Time time = time_of_processes(
      {[&] { nest("a", "b"); }, [&] { nest("b", "c"); }, [&] { nest("c", "d"); }});
  EXPECT_TRUE(sim::is_within(time, 20s, 21s));
  EXPECT_EQ(unlocked, 0);
}

TEST_F(Deadlock, IsNotSeenInAWaitThatHasEnded) {
  const sim::Process first = hold_elsewhere("a", 300ms);
  const sim::Process second([&] { nest("b", "a", 5s); });
  first.join();
  sim::sleep(10ms);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { nest("a", "b"); }), 4'900ms, 5'100ms));
  EXPECT_EQ(unlocked, 0);
}

TEST_F(Deadlock, IsNotSeenInTheMarkOfAFormerHolder) {
  mcl::with_zlock<Conflict>(client, "a", [&] {
    const sim::Process dead([&] { nest("b", "a"); });
    sim::sleep(200ms);
    dead.kill();
    const sim::Process successor = hold_elsewhere("b", 5s);
    EXPECT_TRUE(sim::is_within(sim::time_of([&] { write(client, "b"); }), 4'900ms, 5'100ms));
  })();
  EXPECT_EQ(unlocked, 0);
}

// Fault: a thread stalls between two links of a chain. Meanwhile the first wait ends, and the
// second begins.
TEST_F(Deadlock, IsNotSeenInWaitsOfDifferentTimes) {
  const sim::Server server;
  const auto under = [](const std::string& address, const char* outer, const auto& work) {
    const mcl::MemcachedClient own(address);
    mcl::with_lock(own, outer, work)(own);
  };
  bool has_stalled = false;
  const sim::Process second([&] {
    under(server.address(), "c", [&](const auto& own) {
      sim::await([&] { return has_stalled; });
      write(own, "a");
    });
  });
  sim::sleep(50ms);
  const sim::Process first([&] {
    under(server.address(), "b", [&](const auto& own) {
      std::stop_source give_up;
      const std::jthread alarm([&] {
        sim::await([&] { return has_stalled; });
        give_up.request_stop();
      });
      mcl::ZLock<Conflict> inner(own, "c");
      EXPECT_THROW(inner.lock(give_up.get_token()), mcl::Cancelled);
      sim::sleep(2s);
    });
  });
  sim::sleep(200ms);

  FaultProxy proxy(server.port());
  proxy.follow([&](const std::string& request) {
    if (request.starts_with("gets memcachedlock:c") && !std::exchange(has_stalled, true))
      sim::sleep(300ms);
    return "";
  });
  under(proxy.address(), "a", [&](const auto& own) { write(own, "b"); });
  EXPECT_TRUE(has_stalled);
  EXPECT_EQ(unlocked, 0);
}

// Fault: an open circuit breaker moves a release to the background, where its request is delayed.
TEST_F(Deadlock, IsNotSeenThroughALockThatIsBeingReleased) {
  const std::string released = key_at(servers[0], "a");
  const std::string wanted = key_at(servers[1], "b");
  const auto second_client = new_client();
  write(second_client, wanted);
  mcl::ZLock<Conflict> lock(client, released);
  lock.lock();
  sim::Time fault_end = sim::never;
  const sim::Process other([&] {
    const auto own = new_client();
    mcl::with_lock(own, wanted, [&] {
      sim::await([&] { return sim::now() > fault_end; });
      write(own, released);
    })();
  });
  sim::sleep(50ms);
  // Behind a local waiter, the wait begins without a request, and so before the release does.
  std::jthread waiter([&] { write(second_client, wanted); });

  servers[0].lets_pass = [&](const sim::Host&) {
    if (sim::now() < fault_end) sim::sleep(2s);
    return true;
  };
  write(client, key_at(servers[0], "c"));
  ASSERT_EQ(std::exchange(unlocked, 0), 1);
  lock.unlock();
  fault_end = sim::now() + 20ms;
  EXPECT_GT(sim::time_of([&] { write(second_client, wanted); }), 500ms);
  other.join();
  waiter.join();
  EXPECT_EQ(unlocked, 0);
  servers[0].stop();
}

TEST_F(Deadlock, IsNotSeenThroughALockThatWasPassedOn) {
  mcl::Lock lock(client, "a");
  lock.lock();
  const std::jthread helper([held = std::move(lock)]() mutable { sim::sleep(2s), held.unlock(); });
  const sim::Process other([&] { nest("b", "a"); });
  sim::sleep(15ms);
  write(client, "b");
  EXPECT_EQ(unlocked, 0);
}

}  // namespace
}  // namespace deadlock_test
