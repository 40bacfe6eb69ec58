// A lease belongs to the holding, not to the lock object or the thread that uses it.
#include <gtest/gtest.h>
#include <malloc.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <atomic>
#include <cerrno>
#include <csignal>
#include <cstdlib>
#include <memory>
#include <mutex>
#include <new>
#include <string>
#include <utility>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/between_processes.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/lock_types.hpp"
#include "support/patient_client.hpp"
#include "support/recorder.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace {

std::atomic<bool> no_memory{false};

}  // namespace

#if !defined(SANITIZED)  // sanitizers have their own
// NOLINTBEGIN(*-avoid-malloc)
[[gnu::noinline]] void* operator new(std::size_t size) {
  void* memory = no_memory ? nullptr : std::malloc(size);
  if (memory == nullptr) throw std::bad_alloc();
  return memory;
}
[[gnu::noinline]] void operator delete(void* memory) noexcept { std::free(memory); }
[[gnu::noinline]] void operator delete(void* memory, std::size_t) noexcept { std::free(memory); }
// NOLINTEND(*-avoid-malloc)
#endif

namespace {

template <class AnyLock>
class Holding : public testing::Test {
 protected:
  AnyLock make() const { return AnyLock(client, "key"); }
  static constexpr bool reenters = reenters_v<AnyLock>;

  LocalServer server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client = patient_client(server.address(), {.observer = recorder});
};

using AllLocks = testing::Types<mcl::Lock, mcl::RLock, mcl::ZLock<Conflict>>;
TYPED_TEST_SUITE(Holding, AllLocks);

// Promise: a move takes the holding along, in every state. The lock that was moved from is free.
TYPED_TEST(Holding, AMovedLockIsTheSameHolding) {
  static_assert(std::is_nothrow_move_constructible_v<TypeParam>);
  static_assert(std::is_nothrow_move_assignable_v<TypeParam>);
  const auto try_moves = [&](auto&& reach, auto&& check) {
    auto first = this->make();
    reach(first);
    TypeParam second(std::move(first));
    check(second);
    auto third = TypeParam(this->client, "other");
    (void)third.try_lock();
    third = std::move(second);
    check(third);
    EXPECT_TRUE(TypeParam(this->client, "other").try_lock());
    for (TypeParam* moved : {&first, &second}) {
      EXPECT_FALSE(moved->owns_lock());
      EXPECT_EQ(moved->remaining(), 0ms);
      EXPECT_THROW((void)moved->release(), std::system_error);
    }
    return third;
  };
  // A free lock. It can be locked after the move.
  auto lock = try_moves([](auto&) {}, [](auto& moved) { EXPECT_FALSE(moved.owns_lock()); });
  lock.lock();
  EXPECT_EQ(lock.release(), mcl::Release::released);
  // A held lock. If its type allows reentry, it can be locked again after the move.
  const unsigned most = TestFixture::reenters ? 3 : 1;
  for (unsigned depth = 1; depth <= most; ++depth) {
    auto held = try_moves(
        [&](auto& made) {
          for (unsigned i = 0; i < depth; ++i) made.lock();
        },
        [](auto& moved) { EXPECT_TRUE(moved.owns_lock()); });
    if constexpr (TestFixture::reenters) {
      EXPECT_TRUE(held.try_lock());
      EXPECT_TRUE(held.owns_lock());
      (void)held.release();
    }
    for (unsigned i = 0; i < depth; ++i) EXPECT_EQ(held.release(), mcl::Release::released);
    EXPECT_TRUE(this->server.has_lost("memcachedlock:key"));
  }
  // A lost lock.
  auto lost = try_moves(
      [&](auto& made) {
        made.lock();
        this->server.ask("delete memcachedlock:key");
        EXPECT_FALSE(made.extend());
      },
      [](auto& moved) { EXPECT_TRUE(moved.lost().stop_requested()); });
  EXPECT_EQ(lost.release(), mcl::Release::lost);
  // A lock that is held without protection, because memcached is away.
  typename OptionsOf<TypeParam>::Type options;
  options.on_unavailable = mcl::OnUnavailable::proceed;
  this->server.stop();
  TypeParam unprotected(this->client, "key", options);
  unprotected.lock();
  TypeParam moved(std::move(unprotected));
  EXPECT_EQ(moved.release(), mcl::Release::unavailable);
  EXPECT_THROW((void)moved.release(), std::system_error);
}

TYPED_TEST(Holding, AMoveNeedsNoMemory) {
  typename OptionsOf<TypeParam>::Type options;
  options.scope = std::string(100, 's');
  options.owner = mcl::OwnerId::named(std::string(100, 'o'));
  TypeParam first(this->client, std::string(200, 'k'), options);
  first.lock();
  TypeParam other(this->client, "other");
  no_memory = true;
  TypeParam second(std::move(first));
  other = std::move(second);
  no_memory = false;
  EXPECT_TRUE(other.owns_lock());
}

// Promise: a lock that was moved leaves no memory behind.
TYPED_TEST(Holding, NothingIsLeftOfAMovedOne) {
  const auto round = [&](int count) {
    for (int i = 0; i < count; ++i) {
      TypeParam first(this->client, "key" + std::to_string(i));
      first.lock();
      TypeParam second(std::move(first));
      EXPECT_TRUE(second.owns_lock());
    }
  };
  round(2'000);  // the process keeps the memory of some records
  const auto before = mallinfo2().uordblks;
  round(2'000);
  // The background thread frees its part soon.
  EXPECT_TRUE(eventually([&] { return mallinfo2().uordblks < before + 100'000; }));
}

// Fault: the loss callback unlocks the lock while extend() still runs. Promise: extend() returns
// false.
TYPED_TEST(Holding, ACallbackMayLeaveTheLockWhileItIsExtended) {
  auto lock = std::make_unique<TypeParam>(this->make());
  lock->lock();
  const auto token = lock->lost();
  const std::stop_callback leave(token, [&] { lock->unlock(); });
  this->server.ask("delete memcachedlock:key");
  EXPECT_FALSE(lock->extend());
  EXPECT_THROW((void)lock->release(), std::system_error);
}

// Promise: acquires, extensions and releases leave errno as it was.
TYPED_TEST(Holding, ErrnoStaysAsItWas) {
  auto lock = this->make();
  int wrong = 0;
  for (int i = 0; i < 20; ++i) {
    errno = ENOENT;
    lock.lock();
    (void)lock.extend();
    wrong += errno != ENOENT ? 1 : 0;
    if (i % 2 == 0) {
      lock.unlock();
    } else {
      (void)lock.release();
    }
    wrong += errno != ENOENT ? 1 : 0;
    {
      const std::lock_guard held(lock);
      errno = ENOENT;
    }
    wrong += errno != ENOENT ? 1 : 0;
    {
      auto ends = this->make();
      ends.lock();
      errno = ENOENT;
    }
    wrong += errno != ENOENT ? 1 : 0;
  }
  EXPECT_EQ(wrong, 0);
}

// Fault: the process forks while it holds the lock. Promise: the child does not hold it, and
// notifies no observer of it.
TYPED_TEST(Holding, AForkedChildNotifiesNoObserver) {
  auto lock = std::make_unique<TypeParam>(this->make());
  lock->lock();
  const auto lease = lock->lease();
  EXPECT_TRUE(ended_well(in_child([&] {
    const bool saw_loss = lease.lost().stop_requested() && !lease.owns_lock() && !lock->owns_lock();
    lock.reset();
    return saw_loss && this->recorder->count(mcl::EventKind::unavailable) == 0 &&
           this->recorder->count(mcl::EventKind::misused) == 0 &&
           this->recorder->count(mcl::EventKind::lost) == 0;
  })));
  EXPECT_TRUE(lock->owns_lock());
  EXPECT_EQ(lock->release(), mcl::Release::released);
}

// Fault: the process is copied without fork(), as by a snapshot. Promise: only the original holds
// the lock.
TYPED_TEST(Holding, ACopyOfTheProcessHoldsNothing) {
#ifdef SANITIZED
  GTEST_SKIP() << "the copy hangs if a background thread has locked the sanitizer's heap";
#endif
  auto held = this->make();
  held.lock();
  Shared<std::atomic<int>> outcome;
  const long copy = syscall(SYS_clone, SIGCHLD, 0, 0, 0, 0);
  if (copy == 0) {
    int wrong = held.owns_lock() ? 1 : 0;
    const auto mine = patient_client(this->server.address());
    if (TypeParam(mine, "key").try_lock()) wrong |= 2;
    *outcome = 4 | wrong;
    _exit(0);
  }
  ASSERT_TRUE(ended_well(static_cast<pid_t>(copy)));
  EXPECT_EQ(outcome->load(), 4);
  EXPECT_TRUE(held.owns_lock());
}

TEST(Decorated, AZLockThatIsRunTwiceIsKeptTwice) {
  const LocalServer server;
  const auto client = patient_client(server.address());
  std::vector<mcl::DeferredRelease> kept;
  mcl::ZLockOptions options;
  options.transaction = mcl::Transaction::outside;
  options.until_transaction_ends = [&](mcl::DeferredRelease lock) {
    kept.push_back(std::move(lock));
  };
  mcl::ZLock<Conflict> lock(client, "key", options);
  for (int round = 0; round < 3; ++round) {
    lock.run([](const mcl::Lease&, bool) {});
    EXPECT_EQ(kept.size(), 1U);
    EXPECT_FALSE(mcl::Lock(client, "key").try_lock());
    kept.clear();
    EXPECT_TRUE(mcl::Lock(client, "key").try_lock());
  }
}

struct Immovable {
  explicit Immovable(int number) : value(number) { ++alive; }
  ~Immovable() { --alive; }
  Immovable(Immovable&&) = delete;
  int value;
  static inline int alive = 0;
};

TEST(Decorated, WhatCannotBeMovedIsReturned) {
  const LocalServer server;
  const auto client = patient_client(server.address());
  const auto key = [](int) { return "key"; };
  const auto make = [](int value) { return Immovable(value); };
  EXPECT_EQ(mcl::with_lock(client, key, make)(1).value, 1);
  EXPECT_EQ(mcl::with_rlock(client, key, make)(2).value, 2);
  EXPECT_EQ(mcl::with_zlock<Conflict>(client, key, make)(3).value, 3);
  EXPECT_EQ(mcl::with_lockable([&](const std::string& name) { return mcl::Lock(client, name); },
                               key, make)(4)
                .value,
            4);
  EXPECT_THROW(mcl::with_lock(client, key,
                              [&](int value) {
                                server.ask("delete memcachedlock:key");
                                return Immovable(value);
                              })(5),
               mcl::LeaseLost);
  EXPECT_TRUE(mcl::Lock(client, "key").try_lock());
}

}  // namespace
