// Faults of the system: memory runs out, no thread can be made, or the machine sleeps. This
// program simulates them by its own versions of the system's functions.
#include <dlfcn.h>
#include <gtest/gtest.h>
#include <pthread.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include <atomic>
#include <cerrno>
#include <cstdlib>
#include <ctime>
#include <fstream>
#include <functional>
#include <memory>
#include <new>
#include <stop_token>
#include <string>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/between_processes.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"
#include "support/queued.hpp"
#include "support/recorder.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace {

std::atomic<int> threads_left{1 << 30};  // how many more can be made
std::atomic<long> slept{0};              // seconds

struct Conflict {};

/// Makes `lasts` allocations fail, from the one with the number `at` on.
struct Shortage {
  std::atomic<int> at{0};  // 0: at none
  std::atomic<int> lasts{1};
  bool strikes() {
    if (at == 0) return false;
    if (at > 1) {
      --at;
      return false;
    }
    if (--lasts == 0) at = 0;
    return true;
  }
  void begin(int number, int length) {
    lasts = length;
    at = number;
  }
  /// Ends the shortage. Returns whether it was reached.
  bool end() { return at.exchange(0) <= 1; }
};
thread_local bool is_test = false;  // the test's thread, not one of the library
Shortage of_test;
Shortage of_library;

/// A mutex for the heap. A fork locks it too, as the C library does with the mutex of its heap.
class HeapLock {
 public:
  HeapLock() : locked_(in_use) {
    if (locked_) pthread_mutex_lock(&mutex);
  }
  ~HeapLock() {
    if (locked_) pthread_mutex_unlock(&mutex);
  }
  HeapLock(const HeapLock&) = delete;
  HeapLock& operator=(const HeapLock&) = delete;
  /// Uses the mutex from now on, in this process.
  static void begin() {
    pthread_atfork([] { pthread_mutex_lock(&mutex); }, [] { pthread_mutex_unlock(&mutex); },
                   [] { pthread_mutex_unlock(&mutex); });
    in_use = true;
  }

 private:
  static inline pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
  static inline std::atomic<bool> in_use{false};
  const bool locked_;
};

}  // namespace

// NOLINTBEGIN(*-avoid-malloc)
[[gnu::noinline]] void* operator new(std::size_t size) {
  const HeapLock lock;
  void* const memory = (is_test ? of_test : of_library).strikes() ? nullptr : std::malloc(size);
  if (memory == nullptr) throw std::bad_alloc();
  return memory;
}
[[gnu::noinline]] void operator delete(void* memory) noexcept {
  const HeapLock lock;
  std::free(memory);
}
[[gnu::noinline]] void operator delete(void* memory, std::size_t) noexcept {
  operator delete(memory);
}
// NOLINTEND(*-avoid-malloc)

extern "C" int pthread_create(pthread_t* thread, const pthread_attr_t* attributes,
                              void* (*start)(void*), void* argument) noexcept {
  using Create = int (*)(pthread_t*, const pthread_attr_t*, void* (*)(void*), void*);
  static const auto create = reinterpret_cast<Create>(dlsym(RTLD_NEXT, "pthread_create"));
  if (threads_left <= 0) return EAGAIN;
  --threads_left;
  return create(thread, attributes, start, argument);
}

extern "C" int clock_gettime(clockid_t clock, timespec* time) noexcept {
  const long result = syscall(SYS_clock_gettime, clock, time);
  if (clock == CLOCK_MONOTONIC) time->tv_sec -= slept.load();
  return static_cast<int>(result);
}

namespace {

class NoThreads : public testing::TestWithParam<bool> {
 protected:
  ~NoThreads() override { threads_left = 1 << 30; }
  LocalServer server;
  const mcl::MemcachedClient client = patient_client(server.address());
};

// Fault: no thread can be made for the renewal, or none at all. Promise: the acquire ends with an
// error and leaves no entry. When threads can be made again, locks work.
TEST_P(NoThreads, AFailedAcquireLeavesNoEntry) {
  const bool warm = GetParam();
  EXPECT_TRUE(ended_well(in_child([&] {  // no thread of the library runs there yet
    if (warm) (void)mcl::Lock(client, "warm", {.renew = false}).try_lock();
    threads_left = 0;
    const mcl::LockOptions renewed{.timeout = 60s, .renew = true};
    int typed = 0;
    const auto attempt = [&](auto&& lock) {
      try {
        lock.lock();
      } catch (const mcl::Unavailable& error) {
        typed += error.key() == "key" && error.server() == server.address() ? 1 : 0;
      }
    };
    attempt(mcl::Lock(client, "key", renewed));
    attempt(mcl::RLock(client, "key", renewed));
    if (!warm) attempt(mcl::Lock(client, "key", {.renew = false}));
    mcl::ZLockOptions softly;
    softly.renew = true;
    mcl::ZLock<Conflict> soft(client, "key", softly);
    soft.lock();  // without the lock, as if memcached were away
    const bool unlocked = !soft.owns_lock();
    soft.unlock();
    threads_left = 1 << 30;
    mcl::Lock again(client, "key", renewed);
    return typed == (warm ? 2 : 3) && unlocked && again.try_lock() && again.owns_lock();
  })));
}
INSTANTIATE_TEST_SUITE_P(, NoThreads, testing::Values(false, true), [](const auto& setting) {
  return setting.param ? "WhereOneRuns" : "WhereNoneRuns";
});

// Fault: a waiter in the queue gives up while memcached hangs and no thread can be made. Promise:
// its wait ends.
TEST_F(NoThreads, GivingUpNeedsNone) {
  mcl::Lock holder(client, "key");
  holder.lock();
  EXPECT_TRUE(ended_well(in_child([&] {
    const mcl::MemcachedClient hasty(
        server.address(), {.operation_timeout = limit_of_hangs, .restart_window = test_window});
    mcl::Lock lock(hasty, "key", {.interval = 3s, .renew = false});
    std::stop_source give_up;
    std::thread trouble([&] {
      (void)eventually([&] { return queued(server) == 1; });
      threads_left = 0;
      server.pause();
      give_up.request_stop();
    });
    bool has_given_up = false;
    try {
      until_answered([&] { lock.lock(give_up.get_token()); });
    } catch (const mcl::Cancelled&) {
      has_given_up = true;
    }
    trouble.join();
    return has_given_up;
  })));
  server.resume();
}

// Fault: no thread can be made when a waiter is notified that it holds the lock. Promise: the
// waiter holds the lock for its whole lease, although no background thread can confirm it.
TEST_F(NoThreads, ANotifiedWaiterHoldsTheLock) {
  mcl::Lock holder(patient_client(server.address()), "key", {.renew = false});
  holder.lock();
  mcl::RLock lock(client, "key", {.renew = false, .owner = mcl::OwnerId::unique()});
  std::jthread waiter([&] { lock.lock(); });
  EXPECT_TRUE(eventually([&] { return queued(server) == 1; }));
  threads_left = 0;
  EXPECT_EQ(holder.release(), mcl::Release::released);
  waiter.join();
  EXPECT_TRUE(lock.owns_lock());
  EXPECT_GT(lock.remaining(), 10s);  // the whole lease
}

// Fault: the library's first thread can't be made at first. Promise: once threads can be made,
// locks work, and losses are reported.
TEST_F(NoThreads, AFirstFailureIsForgotten) {
  EXPECT_TRUE(ended_well(in_child([&] {
    threads_left = 0;
    try {
      (void)mcl::Lock(client, "key", {.renew = false}).try_lock();
      return false;
    } catch (const mcl::Unavailable&) {
    }
    threads_left = 1 << 30;
    if (!mcl::Lock(client, "key", {.renew = false}).try_lock()) return false;
    mcl::Lock lock(client, "key", {.timeout = 1s, .renew = false});
    lock.lock();
    return lock.lost().stop_possible() && eventually([&] { return lock.lost().stop_requested(); });
  })));
}

// Fault: the process forks while its threads use locks, and each fork locks the heap. Promise:
// nothing hangs.
TEST(Forks, LockTheHeapFirst) {
  const LocalServer server;
  EXPECT_TRUE(ended_well(in_child([&] {
    HeapLock::begin();
    const mcl::MemcachedClient client = patient_client(server.address());
    for (const char* const key : {"a", "b", "c"}) {
      std::thread([&client, key] {
        for (;;) {
          mcl::Lock lock(client, key);
          lock.lock();
          (void)lock.lost();
        }
      }).detach();
    }
    for (int i = 0; i < 500; ++i) {
      const pid_t child = fork();
      if (child == 0) _exit(0);
      waitpid(child, nullptr, 0);
    }
    _exit(0);  // ends the threads too
    return true;
  })));
}

std::function<void()> at_fork;  // called before a fork, and after it in both processes
// Registered before main(), and perhaps before the library's static objects are made.
[[maybe_unused]] const int registered = [] {
  const auto handler = [] {
    if (at_fork) at_fork();
  };
  return pthread_atfork(handler, handler, handler);
}();

// Fault: the program's fork handlers use a lock, for example to write a log. Promise: they can
// acquire it before the fork, and in both processes after it.
TEST(Forks, HandlersMayLock) {
  const LocalServer server;
  const auto client = patient_client(server.address());
  const Shared<std::atomic<int>> held;
  at_fork = [&] {
    mcl::Lock lock(client, "log");
    lock.lock();
    if (lock.owns_lock() && lock.release() == mcl::Release::released) ++*held;
  };
  const pid_t child = fork();
  if (child == 0) _exit(0);
  EXPECT_TRUE(ended_well(child));
  at_fork = nullptr;
  EXPECT_EQ(*held, 3);
}

/// Memory runs out at each allocation of an operation in turn, for one allocation or for all that
/// follow.
template <class AnyLock>
class WithoutMemory : public testing::Test {
 protected:
  WithoutMemory() { is_test = true; }
  ~WithoutMemory() override { is_test = false; }

  static constexpr bool is_set = std::is_same_v<AnyLock, mcl::LockSet>;
  /// Leases are so long that a key can't be free because its lease has ended.
  static AnyLock make(const mcl::MemcachedClient& client, std::chrono::milliseconds timeout = 1h) {
    std::conditional_t<std::is_same_v<AnyLock, mcl::ZLock<Conflict>>, mcl::ZLockOptions,
                       mcl::LockOptions>
        options;
    options.timeout = timeout;
    options.renew = true;
    if constexpr (is_set) {
      return AnyLock(client, {"key", "second", "third"}, options);
    } else {
      return AnyLock(client, "key", options);
    }
  }
  [[nodiscard]] bool is_free() const {
    return server.get("memcachedlock:key").empty() && server.get("memcachedlock:second").empty() &&
           server.get("memcachedlock:third").empty();
  }
  /// Repeats `action`, and lets memory run out at its first allocation, at its second, and so on.
  void at_each(const std::function<void()>& prepare, const std::function<void()>& action) {
    for (const int length : {1, 1'000'000}) {
      int number = 1;
      for (bool is_met = true; is_met; ++number) {
        prepare();
        of_test.begin(number, length);
        action();
        is_met = of_test.end();
        ASSERT_TRUE(eventually([&] { return is_free(); })) << number << ", for " << length;
      }
      EXPECT_GT(number, 2);  // there was a shortage
    }
  }

  LocalServer server;
  const mcl::MemcachedClient client = patient_client(server.address());
};
using AllLocks = testing::Types<mcl::Lock, mcl::RLock, mcl::ZLock<Conflict>, mcl::LockSet>;
TYPED_TEST_SUITE(WithoutMemory, AllLocks);

// Fault: memory runs out while a lock is acquired. Promise: the acquire throws std::bad_alloc or an
// error of the library, and leaves no entry.
TYPED_TEST(WithoutMemory, AnAcquireLeavesNothing) {
  std::unique_ptr<TypeParam> lock;
  this->at_each([&] { lock = std::make_unique<TypeParam>(this->make(this->client)); },
                [&] {
                  try {
                    lock->lock();
                  } catch (const std::bad_alloc&) {
                  } catch (const mcl::Error&) {
                  }
                  lock.reset();
                });
}

// Fault: memory runs out while a lock is released or destroyed. Promise: its entry is removed all
// the same.
TYPED_TEST(WithoutMemory, AReleaseIsMadeLater) {
  for (const bool by_unlock : {true, false}) {
    std::unique_ptr<TypeParam> lock;
    this->at_each(
        [&] {
          lock = std::make_unique<TypeParam>(this->make(this->client));
          lock->lock();
        },
        [&] {
          if (by_unlock) lock->unlock();
          lock.reset();
        });
  }
}

// Fault: memory runs out while leases are renewed. Promise: they are renewed as soon as there is
// memory.
TYPED_TEST(WithoutMemory, ARenewalIsMadeLater) {
  std::vector<pid_t> children;
  for (int number = 1; number <= 60; ++number) {
    children.push_back(in_child([&] {
      const auto recorder = std::make_shared<Recorder>();
      const auto own = patient_client(this->server.address(),
                                      {.prefix = std::to_string(number), .observer = recorder});
      TypeParam lock = this->make(own, 9s);
      lock.lock();
      of_library.begin(number, 1 + number % 3);
      const auto is_renewed = [&] { return recorder->count(mcl::EventKind::extended) > 0; };
      return eventually(is_renewed) && lock.release() == mcl::Release::released;
    }));
  }
  for (std::size_t at = 0; at < children.size(); ++at) EXPECT_TRUE(ended_well(children[at])) << at;
}

// Fault: the machine sleeps for longer than a lease. Promise: the lease has ended, and the holder
// is notified of its loss.
TEST(Sleep, CountsForALease) {
  const LocalServer server;
  const auto client = patient_client(server.address());
  mcl::Lock lock(client, "key", {.timeout = 2s, .renew = false});
  lock.lock();
  const auto lost = lock.lost();
  // The lease ends in real time. Then CLOCK_MONOTONIC is set back, because it stands still while
  // the machine sleeps.
  ASSERT_TRUE(ended_well(in_child([&] {
    mcl::Lock next(patient_client(server.address()), "key");
    next.lock();
    return true;
  })));
  slept = 100;
  EXPECT_FALSE(lock.owns_lock());
  EXPECT_EQ(lock.remaining(), 0ms);
  EXPECT_TRUE(lock.lost().stop_requested());
  EXPECT_TRUE(lost.stop_requested());
  slept = 0;
}

}  // namespace
