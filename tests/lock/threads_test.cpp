// One lock object that several threads use, as they use a mutex that is a member of a class.
#include <gtest/gtest.h>

#include <array>
#include <atomic>
#include <condition_variable>
#include <future>
#include <mutex>
#include <optional>
#include <shared_mutex>
#include <system_error>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/lock_types.hpp"
#include "support/patient_client.hpp"
#include "support/recorder.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace threads_test {
namespace {

/// Runs `body` in another thread, and waits for its end.
template <class Body>
void elsewhere(const Body& body) {
  std::thread(body).join();
}

/// A thread that runs functions for a test, and stays alive between them.
class Worker {
 public:
  template <class Body>
  void run(Body body) {
    std::packaged_task<void()> task(std::move(body));
    auto done = task.get_future();
    {
      const std::lock_guard guard(mutex_);
      next_ = std::move(task);
    }
    changed_.notify_one();
    done.get();
  }

 private:
  std::mutex mutex_;
  std::condition_variable_any changed_;
  std::optional<std::packaged_task<void()>> next_;
  std::jthread thread_{[this](const std::stop_token& stop) {
    std::unique_lock guard(mutex_);
    while (changed_.wait(guard, stop, [this] { return next_.has_value(); })) {
      auto task = std::move(*next_);
      next_.reset();
      guard.unlock();
      task();
      guard.lock();
    }
  }};
};

/// A set of RLocks, as with_rlock() makes it.
class RLockSet : public mcl::LockSet {
 public:
  RLockSet(const mcl::MemcachedClient& client, std::vector<std::string> keys)
      : LockSet(client, std::move(keys), {}, mcl::LockType::rlock) {}
};

template <class AnyLock>
class OneObject : public testing::Test {
 protected:
  static constexpr bool is_set = std::is_base_of_v<mcl::LockSet, AnyLock>;
  static constexpr bool reenters = reenters_v<AnyLock> && !std::is_same_v<AnyLock, mcl::LockSet>;

  [[nodiscard]] AnyLock make(const std::string& key) const {
    if constexpr (is_set) {
      return AnyLock(client, std::vector{key, key + "2"});
    } else {
      return AnyLock(client, key);
    }
  }
  /// Waits, because unlock() does not wait for the removal of its item.
  [[nodiscard]] bool is_free() const {
    return server.has_lost("memcachedlock:key") && server.has_lost("memcachedlock:key2");
  }

  LocalServer server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client = patient_client(server.address(), {.observer = recorder});
  AnyLock shared = make("key");
};
/// For the lock types that have lock_shared().
template <class AnyLock>
class OneSharedObject : public OneObject<AnyLock> {};
/// For the lock types that their holder can enter again.
template <class AnyLock>
class OneReentrantObject : public OneObject<AnyLock> {};

struct LockNames {
  template <class AnyLock>
  static std::string GetName(int /*index*/) {
    if (std::is_same_v<AnyLock, mcl::LockSet>) return "LockSet";
    if (std::is_same_v<AnyLock, RLockSet>) return "RLockSet";
    if (std::is_same_v<AnyLock, mcl::Lock>) return "Lock";
    return std::is_same_v<AnyLock, mcl::RLock> ? "RLock" : "ZLock";
  }
};
using AllTypes =
    testing::Types<mcl::Lock, mcl::RLock, mcl::ZLock<Conflict>, mcl::LockSet, RLockSet>;
TYPED_TEST_SUITE(OneObject, AllTypes, LockNames);
using SharedTypes = testing::Types<mcl::Lock, mcl::RLock, mcl::ZLock<Conflict>>;
TYPED_TEST_SUITE(OneSharedObject, SharedTypes, LockNames);
using ReentrantTypes = testing::Types<mcl::RLock, mcl::ZLock<Conflict>, RLockSet>;
TYPED_TEST_SUITE(OneReentrantObject, ReentrantTypes, LockNames);

// Fault: threads update a variable that one lock object guards. Promise: no update is lost.
TYPED_TEST(OneObject, LosesNoUpdate) {
  constexpr int rounds = 100;
  int count = 0;
  {
    std::vector<std::jthread> threads;
    for (int i = 0; i < 4; ++i) {
      threads.emplace_back([&] {
        for (int round = 0; round < rounds; ++round) {
          const std::lock_guard guard(this->shared);
          const int before = count;
          std::this_thread::yield();
          count = before + 1;
        }
      });
    }
  }
  EXPECT_EQ(count, 4 * rounds);
  EXPECT_TRUE(this->is_free());
}

TYPED_TEST(OneObject, ShowsEachThreadItsOwnHold) {
  auto& lock = this->shared;
  Worker other;
  lock.lock();
  other.run([&] {
    EXPECT_FALSE(lock.try_lock());
    EXPECT_FALSE(lock.owns_lock());
    EXPECT_FALSE(lock.lease().owns_lock());
    EXPECT_EQ(lock.remaining(), 0ms);
    EXPECT_EQ(lock.lease().fencing_token("key"), mcl::FencingToken::refused());
    EXPECT_EQ(lock.lease().fencing_tokens().at("key"), mcl::FencingToken::refused());
    EXPECT_FALSE(lock.try_lock_for(5ms));
    EXPECT_THROW((void)lock.release(), std::system_error);
    EXPECT_THROW((void)lock.extend(), std::system_error);
    lock.unlock();  // the observer is notified of this mistake
  });
  EXPECT_EQ(this->recorder->count(mcl::EventKind::misused), 1);
  EXPECT_TRUE(lock.owns_lock());
  EXPECT_TRUE(lock.extend());
  EXPECT_GT(lock.remaining(), 0ms);
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_FALSE(lock.owns_lock());
  other.run([&] { EXPECT_TRUE(lock.try_lock()); });
  EXPECT_FALSE(lock.owns_lock());
  EXPECT_THROW((void)lock.release(), std::system_error);
  other.run([&] { EXPECT_EQ(lock.release(), mcl::Release::released); });
}

// Fault: a thread asks for the token just as threads begin to share the object. Promise: it never
// gets the token of a run without a lock.
TYPED_TEST(OneObject, GivesNoEmptyTokenWhileItIsHeld) {
  for (int round = 0; round < 50; ++round) {
    auto lock = this->make("key" + std::to_string(round));
    const std::lock_guard held(lock);
    const std::jthread rival([&] { EXPECT_FALSE(lock.try_lock()); });
    elsewhere([&] {
      for (mcl::FencingToken token; token != mcl::FencingToken::refused();) {
        const auto tokens = lock.lease().fencing_tokens();
        ASSERT_FALSE(tokens.empty());
        ASSERT_TRUE(token = tokens.begin()->second);
      }
    });
  }
}

TYPED_TEST(OneReentrantObject, IsEnteredAgainByItsThreadAlone) {
  auto& lock = this->shared;
  Worker other;
  lock.lock();
  lock.lock();
  EXPECT_TRUE(lock.try_lock());
  for (int depth = 3; depth > 0; --depth) {
    other.run([&] { EXPECT_FALSE(lock.try_lock()); });
    EXPECT_TRUE(lock.owns_lock());
    lock.unlock();
  }
  other.run([&] { EXPECT_TRUE(lock.try_lock()); });
}

TYPED_TEST(OneSharedObject, IsSharedByReaders) {
  auto& lock = this->shared;
  std::array<Worker, 3> readers;
  const std::shared_lock own(lock);
  for (Worker& reader : readers)
    reader.run([&] { EXPECT_TRUE(lock.try_lock_shared_for(patience)); });
  Worker writer;
  writer.run([&] { EXPECT_FALSE(lock.try_lock()); });
  for (Worker& reader : readers) {
    reader.run([&] {
      EXPECT_TRUE(lock.owns_lock());
      lock.unlock_shared();
      EXPECT_FALSE(lock.owns_lock());
    });
    EXPECT_TRUE(lock.owns_lock());
    writer.run([&] { EXPECT_FALSE(lock.try_lock_for(1ms)); });
  }
}

TYPED_TEST(OneSharedObject, TakesTurnsOfReadersAndWriters) {
  constexpr int rounds = 50;
  std::atomic<int> reading{0};
  std::atomic<int> writing{0};
  {
    std::vector<std::jthread> threads;
    for (int i = 0; i < 3; ++i) {
      threads.emplace_back([&] {
        for (int round = 0; round < rounds; ++round) {
          const std::shared_lock guard(this->shared);
          ++reading;
          EXPECT_EQ(writing, 0);
          std::this_thread::sleep_for(1ms);
          --reading;
        }
      });
    }
    threads.emplace_back([&] {
      for (int round = 0; round < rounds; ++round) {
        const std::unique_lock guard(this->shared);
        EXPECT_EQ(++writing, 1);
        EXPECT_EQ(reading, 0);
        --writing;
      }
    });
  }
  EXPECT_TRUE(this->is_free());
}

TYPED_TEST(OneObject, WorksWithAConditionVariable) {
  auto& lock = this->shared;
  std::condition_variable_any changed;
  int turn = -2;
  auto second = this->make("second");
  const auto play = [&](int mine) {
    {
      const std::scoped_lock both(lock, second);
      ++turn;
      changed.notify_all();
    }
    std::unique_lock guard(lock);
    for (int round = 0; round < 10; ++round) {
      changed.wait(guard, [&] { return turn >= 0 && turn % 2 == mine; });
      ++turn;
      changed.notify_all();
    }
  };
  std::thread other([&] { play(1); });
  play(0);
  other.join();
  EXPECT_EQ(turn, 20);
  EXPECT_TRUE(this->is_free());
}

// Promise: threads may use a lock object one after the other, and take its lock along.
TYPED_TEST(OneObject, GoesFromThreadToThread) {
  auto& lock = this->shared;
  elsewhere([&] { lock.lock(); });  // that thread has ended, so this one takes over
  EXPECT_TRUE(lock.owns_lock());
  EXPECT_TRUE(lock.extend());
  EXPECT_EQ(lock.release(), mcl::Release::released);

  Worker other;  // as a coroutine that goes on in another thread of its pool
  for (int round = 0; round < 3; ++round) {
    lock.lock();
    other.run([&, tokens = lock.lease().fencing_tokens()] {
      EXPECT_FALSE(lock.owns_lock());
      EXPECT_TRUE(lock.lease().owns_lock());
      EXPECT_EQ(lock.lease().fencing_tokens(), tokens);
      EXPECT_TRUE(lock.extend());
      EXPECT_TRUE(lock.lost().stop_possible());
      EXPECT_EQ(lock.release(), mcl::Release::released);
      lock.lock();
    });
    EXPECT_EQ(lock.release(), mcl::Release::released);
  }

  lock.lock();
  other.run([moved = std::make_shared<TypeParam>(std::move(lock))] {
    EXPECT_TRUE(moved->owns_lock());
    if (TestFixture::reenters) {
      moved->lock();
      moved->unlock();
    }
    EXPECT_EQ(moved->release(), mcl::Release::released);
  });
  EXPECT_TRUE(TestFixture::is_set || lock.try_lock());
}

// Fault: a thread has ended while it held the lock. Promise: one thread takes the lock over, and
// all others wait.
TYPED_TEST(OneReentrantObject, IsTakenOverByOneThread) {
  auto& lock = this->shared;
  elsewhere([&] { lock.lock(); });
  std::array<Worker, 3> threads;
  int inside = 0;
  for (Worker& thread : threads) thread.run([&] { inside += lock.try_lock() ? 1 : 0; });
  EXPECT_EQ(inside, 1);
}

TYPED_TEST(OneSharedObject, ReleasesAllAtItsEnd) {
  std::array<Worker, 3> readers;
  {
    TypeParam lock(this->client, "key");
    for (Worker& reader : readers) reader.run([&] { lock.lock_shared(); });
  }
  EXPECT_TRUE(this->is_free());
}

// Fault: threads use the lock object while another thread forks. Promise: the child holds nothing,
// and does not wait for threads that it does not have.
TYPED_TEST(OneObject, IsFreeInAForkedChild) {
  auto& lock = this->shared;
  lock.lock();
  {
    std::vector<std::jthread> others;
    for (int i = 0; i < 2; ++i) {
      others.emplace_back([&](const std::stop_token& end) {
        while (!end.stop_requested()) (void)lock.owns_lock();
      });
    }
    for (int round = 0; round < 40; ++round) {
      const pid_t child = in_child([&] {
        const bool is_held = lock.owns_lock();
        lock.unlock();
        return !is_held && !lock.owns_lock();
      });
      EXPECT_TRUE(ended_well(child)) << round;
    }
  }
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

/// Locks the object when its thread ends.
struct FlushesAtTheEnd {
  ~FlushesAtTheEnd() {
    const std::lock_guard guard(*lock);
    is_inside->set_value();
    may_go.wait();
  }
  mcl::RLock* lock = nullptr;
  std::promise<void>* is_inside = nullptr;
  std::shared_future<void> may_go;
};

// Promise: nobody takes a lock over from a thread that still destroys its thread_local objects,
// because their destructors may lock it.
TEST(OneRLock, KeepsOthersOutOfDestructorsOfThreads) {
  const LocalServer server;
  const auto client = patient_client(server.address());
  mcl::RLock lock(client, "key");
  std::promise<void> is_inside;
  std::promise<void> may_go;
  std::thread ending([&, go = may_go.get_future().share()] {
    thread_local FlushesAtTheEnd last;
    last.lock = &lock;
    last.is_inside = &is_inside;
    last.may_go = go;
    const std::lock_guard guard(lock);
  });
  is_inside.get_future().wait();
  EXPECT_FALSE(lock.owns_lock());
  EXPECT_FALSE(lock.try_lock());
  may_go.set_value();
  ending.join();
  EXPECT_TRUE(lock.try_lock());
}

// Fault: a ZLock that threads share defers its release. Promise: that concerns only what the
// calling thread holds.
TEST(OneZLock, DefersTheReleaseOfItsThreadAlone) {
  const LocalServer server;
  const auto client = patient_client(server.address());
  mcl::ZLock<Conflict> lock(client, "key");
  Worker other;
  other.run([&] { lock.lock_shared(); });
  lock.lock_shared();
  {
    const mcl::DeferredRelease later = lock.defer_release();
    EXPECT_FALSE(lock.owns_lock());
    other.run([&] { EXPECT_TRUE(lock.owns_lock()); });
    EXPECT_EQ(mcl::inspect(client, "key")->holders.size(), 2U);
  }
  EXPECT_EQ(mcl::inspect(client, "key")->holders.size(), 1U);
  other.run([&] { EXPECT_EQ(lock.release(), mcl::Release::released); });
}

TEST(OneLockSet, OfAnOwnerIsHeldByItInEveryThread) {
  const LocalServer server;
  const auto client = patient_client(server.address());
  mcl::LockSet set(client, {"a", "b"}, {.owner = mcl::OwnerId::unique()}, mcl::LockType::rlock);
  Worker other;
  set.lock();
  other.run([&] {
    EXPECT_TRUE(set.owns_lock());
    set.lock();
  });
  EXPECT_EQ(set.release(), mcl::Release::released);
  other.run([&] {
    EXPECT_TRUE(set.owns_lock());
    EXPECT_EQ(set.release(), mcl::Release::released);
  });
  EXPECT_FALSE(set.owns_lock());
  EXPECT_FALSE(mcl::inspect(client, "a"));
}

// Fault: two threads hold a set together, and one loses a key. Promise: only that thread sees the
// loss.
TEST(OneLockSet, ShowsEachThreadItsOwnLoss) {
  const LocalServer server;
  const auto client = patient_client(server.address());
  mcl::LockSet set(client, {"a", "b"}, {.mode = mcl::Mode::shared});
  Worker other;
  set.lock();
  const auto own = mcl::inspect(client, "b");
  other.run([&] { set.lock(); });
  ASSERT_EQ(mcl::break_lock(client, *own), mcl::Broken::freed);
  EXPECT_EQ(set.release(), mcl::Release::lost);
  const std::vector<std::string>& lost = set.lost_keys();
  other.run([&] {
    EXPECT_TRUE(set.owns_lock());
    EXPECT_TRUE(set.lost_keys().empty());
    EXPECT_EQ(set.release(), mcl::Release::released);
    EXPECT_TRUE(set.lost_keys().empty());
    set.lock();
    set.unlock();
  });
  EXPECT_EQ(lost, std::vector<std::string>{"b"});
  EXPECT_EQ(set.lost_keys(), lost);
}

}  // namespace
}  // namespace threads_test
