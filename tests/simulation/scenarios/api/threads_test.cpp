// Lock objects that threads share, and that end together.
#include <shared_mutex>

#include "scenario.hpp"
#include "support/lock_types.hpp"

namespace threads_test {
namespace {

template <class AnyLock>
class OneSharedObject : public testing::Test {};
using SharedTypes = testing::Types<mcl::Lock, mcl::RLock, mcl::ZLock<Conflict>>;
TYPED_TEST_SUITE(OneSharedObject, SharedTypes);

// Fault: the server hangs, and ten lock objects that hold locks there are destroyed. Promise: all
// together wait for one time limit.
TYPED_TEST(OneSharedObject, EndsWithOthersWithinOneLimit) {
  sim::Server server;
  const mcl::MemcachedClient client(server.address());
  std::vector<TypeParam> locks;
  for (int i = 0; i < 10; ++i) locks.emplace_back(client, "key" + std::to_string(i));
  for (TypeParam& lock : locks) lock.lock();
  server.pause();
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { locks.clear(); }), 1s, 1s + 10ms));
}

template <class AnyLock>
class Proceeding : public testing::Test {
 protected:
  static AnyLock make(const mcl::MemcachedClient& client) {
    constexpr auto proceed = mcl::OnUnavailable::proceed;
    constexpr auto off = mcl::RestartGuard::off;
    if constexpr (std::is_same_v<AnyLock, mcl::LockSet>) {
      return AnyLock(client, {"a", "b"},
                     {.renew = false, .on_unavailable = proceed, .restart_guard = off});
    } else if constexpr (std::is_same_v<AnyLock, mcl::ZLock<Conflict>>) {
      return AnyLock(client, "key");
    } else {
      return AnyLock(client, "key",
                     {.renew = false, .on_unavailable = proceed, .restart_guard = off});
    }
  }

  sim::Server server;
  AnyLock lock = make(mcl::MemcachedClient(server.address()));
};
using ProceedingTypes = testing::Types<mcl::Lock, mcl::RLock, mcl::ZLock<Conflict>, mcl::LockSet>;
TYPED_TEST_SUITE(Proceeding, ProceedingTypes);

// Fault: memcached goes and comes while threads share one object. Promise: one is inside at a time.
TYPED_TEST(Proceeding, KeepsOtherThreadsOut) {
  int inside = 0;
  int done = 0;
  std::vector<std::jthread> threads;
  for (int i = 0; i < 4; ++i) {
    threads.emplace_back([&] {
      for (int round = 0; round < 10; ++round) {
        const std::lock_guard held(this->lock);
        EXPECT_EQ(++inside, 1);
        sim::sleep(100ms);
        --inside;
        ++done;
      }
    });
  }
  while (done < 40) {
    sim::sleep(230ms);
    this->server.is_running() ? this->server.stop() : this->server.start();
  }
}

TYPED_TEST(Proceeding, WaitsForAnotherThreadWithinItsLimits) {
  auto& shared = this->lock;
  this->server.stop();
  const std::lock_guard held(shared);
  std::stop_source stop;
  std::jthread other([&] {
    EXPECT_FALSE(shared.try_lock());
    const auto waited = sim::time_of([&] { EXPECT_FALSE(shared.try_lock_for(2s)); });
    EXPECT_TRUE(sim::is_within(waited, 2s, 2010ms));
    EXPECT_THROW(shared.lock(stop.get_token()), mcl::Cancelled);
    EXPECT_THROW((void)shared.release(), std::system_error);
  });
  sim::sleep(5s);
  if (!std::is_same_v<TypeParam, mcl::LockSet> && reenters_v<TypeParam>) {
    const std::lock_guard again(shared);
  }
  stop.request_stop();
}

// Fault: a thread hangs under the lock, and memcached is there. Promise: it keeps the other threads
// out for its lease, and no longer.
TYPED_TEST(Proceeding, PassesAThreadWhoseLeaseHasEnded) {
  const std::lock_guard held(this->lock);
  std::jthread([&] {
    const auto waited = sim::time_of([&] { const std::lock_guard next(this->lock); });
    EXPECT_TRUE(sim::is_within(waited, 29s, 35s));
  }).join();
}

TYPED_TEST(Proceeding, TakesADeadlineAndAStopToken) {
  TypeParam other = this->make(mcl::MemcachedClient(this->server.address()));
  std::jthread([&] { other.lock(); }).join();
  std::stop_source stop;
  const auto late = sim::time_of([&] {
    const auto deadline = std::chrono::steady_clock::now() + 900us;
    EXPECT_FALSE(this->lock.try_lock_until(deadline, stop.get_token()));
  });
  EXPECT_TRUE(sim::is_within(late, 900us, 10ms));
  const std::jthread stopper([&] {
    sim::sleep(1s);
    stop.request_stop();
  });
  const auto stopped = sim::time_of(
      [&] { EXPECT_THROW((void)this->lock.try_lock_for(5s, stop.get_token()), mcl::Cancelled); });
  EXPECT_TRUE(sim::is_within(stopped, 990ms, 1010ms));
}

TEST(ProceedingReaders, AreInsideTogetherButNotWithAWriter) {
  mcl::Lock lock(mcl::MemcachedClient("127.0.0.1:1"), "key",
                 {.on_unavailable = mcl::OnUnavailable::proceed});
  const std::shared_lock reading(lock);
  std::jthread([&] {
    EXPECT_FALSE(lock.try_lock());
    EXPECT_TRUE(std::shared_lock(lock, std::try_to_lock).owns_lock());
  }).join();
}

// Fault: memcached is back while a thread still works without the lock. Promise: the thread that
// waits for it keeps no other process out.
TEST(ProceedingWaiter, HoldsNothingInMemcached) {
  sim::Server server;
  server.stop();
  const mcl::MemcachedClient client(server.address());
  mcl::Lock lock(client, "key", {.renew = true, .on_unavailable = mcl::OnUnavailable::proceed});
  lock.lock();
  server.start();
  const std::jthread other([&] {
    const std::lock_guard held(lock);
    EXPECT_TRUE(lock.owns_lock());
  });
  sim::sleep(5s);
  EXPECT_FALSE(mcl::inspect(client, "key"));
  lock.unlock();
}

}  // namespace
}  // namespace threads_test
