// How many memory allocations a lock needs, and what happens when one of them fails.
#include <gtest/gtest.h>
#include <malloc.h>

#include <atomic>
#include <cstdlib>
#include <functional>
#include <new>
#include <stop_token>
#include <string>
#include <thread>

#include "memcachedlock/memcachedlock.hpp"
#include "support/between_processes.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"
#include "support/recorder.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace {

std::atomic<int> allocated{0};
thread_local int until_failure = 0;  // which allocation fails; 0: none

}  // namespace

// NOLINTBEGIN(*-avoid-malloc)
[[gnu::noinline]] void* operator new(std::size_t size) {
  ++allocated;
  if (until_failure > 0 && --until_failure == 0) throw std::bad_alloc();
  void* memory = std::malloc(size);
  if (memory == nullptr) throw std::bad_alloc();
  return memory;
}
[[gnu::noinline]] void operator delete(void* memory) noexcept { std::free(memory); }
[[gnu::noinline]] void operator delete(void* memory, std::size_t) noexcept { std::free(memory); }
// NOLINTEND(*-avoid-malloc)

namespace {

/// The lowest count of 20 runs, because background threads allocate memory too.
int allocations(const std::function<void()>& action) {
  int least = 1'000'000;
  for (int i = 0; i < 20; ++i) {
    const int before = allocated;
    action();
    least = std::min(least, allocated - before);
  }
  return least;
}

/// Returns whether an action allocates at most so often. It may be more for a second after a
/// request was slow, so this tries again.
bool costs(int most, const std::function<void()>& action) {
  return eventually([&] { return allocations(action) <= most; });
}

void lock_once_more(mcl::BasicLock& lock) {
  lock.lock();
  lock.unlock();
}

class Cost : public testing::TestWithParam<mcl::Protocol> {
 protected:
  LocalServer server{{"-M", "-F"}};  // Otherwise each acquire also parses a `stats` response.
  const mcl::MemcachedClient client = patient_client(server.address(), {.protocol = GetParam()});
};

TEST_P(Cost, AnAcquireAndItsReleaseAllocateFiveTimes) {
  mcl::Lock lock(client, "key");
  lock_once_more(lock);
  EXPECT_TRUE(costs(5, [&] { lock_once_more(lock); }));
}

// The lock object adds three allocations: for its key, for the list of its keys, and for its level.
TEST_P(Cost, AWrappedFunctionAllocatesEightTimes) {
  const auto wrapped = mcl::with_lock(
      client, [](int number) { return std::to_string(number); }, [](int) {});
  wrapped(1);
  EXPECT_TRUE(costs(8, [&] { wrapped(1); }));
}

// All locks of the process share one table of local queues. An entry of another key must not make
// them allocate more.
TEST_P(Cost, NoMoreWhileThreadsWaitForAnother) {
  const auto recorder = std::make_shared<Recorder>();
  const auto watched = patient_client(server.address(), {.observer = recorder});
  mcl::Lock other(watched, "other");
  other.lock();
  std::jthread waiter([&](const std::stop_token& stop) {
    mcl::Lock same(watched, "other");
    EXPECT_THROW(same.lock(stop), mcl::Cancelled);
  });
  ASSERT_TRUE(eventually([&] { return recorder->count(mcl::EventKind::contended) == 1; }));
  mcl::Lock lock(client, "key");
  lock_once_more(lock);
  EXPECT_TRUE(costs(5, [&] { lock_once_more(lock); }));
}

TEST_P(Cost, EnteringAgainAllocatesNothing) {
  mcl::RLock outer(client, "key");
  mcl::RLock inner(client, "key");
  outer.lock();
  EXPECT_EQ(allocations([&] { lock_once_more(inner); }), 0);
}

// Fault: memory runs out at any allocation of an acquire. Promise: no entry stays that others would
// wait for. If the lock object says that it is held, it is.
TEST_P(Cost, AFailedAllocationLeavesNoEntry) {
  const mcl::LockOptions options{
      .timeout = 1h, .renew = true, .owner = mcl::OwnerId::named("an owner with a long name")};
  int failed = 0;
  bool through = false;
  for (int at = 1; !through; ++at) {
    mcl::RLock lock(client, "key", options);
    until_failure = at;
    try {
      lock.lock();
      through = until_failure > 0;  // there were fewer allocations
    } catch (const std::bad_alloc&) {
      ++failed;
      until_failure = 0;
      EXPECT_FALSE(lock.owns_lock()) << at;
    } catch (const mcl::Unavailable&) {  // libmemcached ran out of memory
      until_failure = 0;
    }
    until_failure = 0;
    if (lock.owns_lock()) {
      EXPECT_EQ(lock.release(), mcl::Release::released);
    }
    EXPECT_TRUE(eventually([&] { return server.get("memcachedlock:key").empty(); })) << at;
  }
  EXPECT_GT(failed, 10);
}

// Fault: memory runs out during a reentry. Promise: the failed reentry does not count.
TEST_P(Cost, EnteringAgainWithoutMemoryCountsNothing) {
  const mcl::LockOptions options{.timeout = 1h,
                                 .owner = mcl::OwnerId::named("an owner with a long name")};
  int failed = 0;
  bool through = false;
  for (int at = 1; !through; ++at) {
    mcl::RLock outer(client, "key", options);
    mcl::RLock inner(client, "key", options);
    outer.lock();
    until_failure = at;
    try {
      inner.lock();
      through = until_failure > 0;
    } catch (const std::bad_alloc&) {
      ++failed;
    }
    until_failure = 0;
    EXPECT_EQ(inner.owns_lock(), through) << at;
    if (inner.owns_lock()) {
      EXPECT_EQ(inner.release(), mcl::Release::released);
    }
    EXPECT_EQ(outer.release(), mcl::Release::released);
    EXPECT_TRUE(server.has_lost("memcachedlock:key")) << at;
  }
  EXPECT_GT(failed, 0);
}

// Promise: a process remembers since when it has seen the present holder of a Lock, but not the
// holders before.
TEST_P(Cost, FormerHoldersTakeNoMemory) {
  mcl::Lock lock(client, "key");
  const auto meet = [&](int holder) {
    const std::string record =
        "mcl2 0 +other." + std::to_string(holder) + ":x:3600000:0:0:1:-:-@elsewhere:1:1";
    server.ask("set memcachedlock:key 0 0 " + std::to_string(record.size()) + "\r\n" + record);
    EXPECT_FALSE(lock.try_lock());
  };
  meet(0);
  const auto before = mallinfo2().uordblks;
  for (int holder = 1; holder <= 500; ++holder) meet(holder);
  EXPECT_LT(mallinfo2().uordblks, before + 20'000);
}

INSTANTIATE_TEST_SUITE_P(, Cost, testing::Values(mcl::Protocol::text, mcl::Protocol::binary),
                         [](const auto& protocol) {
                           return protocol.param == mcl::Protocol::text ? "Text" : "Binary";
                         });

}  // namespace
