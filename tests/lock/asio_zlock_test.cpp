// async_with_zlock() runs a coroutine again after a conflict. Like async_with_lock(), it rejects a
// call whose lock object is in use.
#include <gtest/gtest.h>

#include <atomic>
#include <boost/asio/bind_cancellation_slot.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/post.hpp>
#include <boost/asio/thread_pool.hpp>
#include <chrono>
#include <expected>
#include <functional>
#include <future>
#include <mutex>
#include <stdexcept>
#include <string>
#include <system_error>
#include <utility>
#include <vector>

#include "memcachedlock/asio.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/testing.hpp"
#include "support/child.hpp"
#include "support/lock_types.hpp"
#include "support/patient_client.hpp"
#include "support/recorder.hpp"

namespace asio_zlock_test {
namespace {

namespace mcl = memcachedlock;
namespace asio = boost::asio;

bool is_negative(int result) { return result < 0; }

class AsioZLock : public testing::Test {
 protected:
  /// Returns or throws what the operation completes with.
  int run(const std::function<int()>& write, const mcl::ZLockOptions& options = {}) {
    mcl::ZLock<Conflict, mcl::ConflictResult<is_negative>> lock(client, "key", options);
    tokens.clear();
    const auto work = [&](const mcl::Lease& lease) -> asio::awaitable<int> {
      tokens.push_back(lease.fencing_token());
      co_return write();
    };
    std::exception_ptr error;
    int result = 0;
    const auto done = [&](const std::exception_ptr& thrown, int value) {
      error = thrown, result = value;
    };
    asio::io_context loop;
    mcl::async_with_zlock(loop, lock, work, asio::bind_cancellation_slot(cancel.slot(), done));
    loop.run();
    cancel.slot().clear();
    EXPECT_FALSE(lock.owns_lock());
    if (error) std::rethrow_exception(error);
    return result;
  }
  [[nodiscard]] int runs() const { return static_cast<int>(tokens.size()); }

  mcl::testing::Server server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client = patient_client(server.address(), {.observer = recorder});
  asio::cancellation_signal cancel;
  std::vector<mcl::FencingToken> tokens;
};

TEST_F(AsioZLock, RunsAgainUnderTheSameLock) {
  EXPECT_EQ(run([&] { return runs() == 1 ? throw Conflict() : runs() == 2 ? -1 : 7; }), 7);
  EXPECT_EQ(tokens, std::vector(3, tokens.front()));
  EXPECT_EQ(recorder->count(mcl::EventKind::conflict), 2);
  EXPECT_EQ(recorder->count(mcl::EventKind::retried), 2);
}

TEST_F(AsioZLock, RetriesAConflictThatIsReturnedInAnExpected) {
  using Result = std::expected<int, Conflict>;
  mcl::ZLock<Conflict> lock(client, "key");
  int attempts = 0;
  const auto work = [&]() -> asio::awaitable<Result> {
    co_return ++attempts < 3 ? Result(std::unexpect) : Result(attempts);
  };
  Result result;
  asio::io_context loop;
  mcl::async_with_zlock(loop, lock, work,
                        [&](const std::exception_ptr& /*error*/, Result value) { result = value; });
  loop.run();
  EXPECT_EQ(result.value_or(0), 3);
}

TEST_F(AsioZLock, GivesTheLastConflictAndOtherErrorsAtOnce) {
  EXPECT_EQ(run([&] { return -runs(); }, {.max_attempts = 5}), -5);
  EXPECT_THROW(run([]() -> int { throw Conflict(); }), Conflict);
  EXPECT_EQ(runs(), 3);
  EXPECT_THROW(run([]() -> int { throw std::range_error("no conflict"); }), std::range_error);
  EXPECT_EQ(runs(), 1);
}

TEST_F(AsioZLock, LocksAgainAfterALossAndThrowsNoLeaseLost) {
  EXPECT_EQ(run([&] { return server.take_away("key") ? runs() - 2 : 99; }), 0);
  EXPECT_LT(tokens.front(), tokens.back());
}

TEST_F(AsioZLock, RunsAgainWithoutMemcached) {
  EXPECT_EQ(run([&] { return server.stop(), runs() - 3; }), 0);
  EXPECT_EQ(run([&] { return runs() - 3; }), 0);
  EXPECT_FALSE(tokens.back());
}

TEST_F(AsioZLock, IsNotRefusedInALaterAttempt) {
  server.stop();
  mcl::ZLock<Conflict> other(client, "key");
  const auto write = [&] { return other.try_lock() ? runs() - 3 : 99; };
  EXPECT_EQ(run(write, {.max_pending = 1}), 0);
  EXPECT_THROW(run(write, {.max_pending = 1}), mcl::Overloaded);
}

TEST_F(AsioZLock, DoesNotRunAgainAfterACancellation) {
  EXPECT_THROW(run([&] { return cancel.emit(asio::cancellation_type::terminal), -1; }),
               boost::system::system_error);
  EXPECT_EQ(runs(), 1);
}

TEST_F(AsioZLock, RefusesAnOuterTransaction) {
  EXPECT_THROW(run([] { return 0; }, {.transaction = mcl::Transaction::outside}),
               mcl::InvalidOption);
}

using Work = std::function<asio::awaitable<void>()>;
using Outcomes = std::vector<std::string>;

asio::awaitable<void> do_nothing() { co_return; }

std::string outcome_of(const std::exception_ptr& error) {
  try {
    if (error) std::rethrow_exception(error);
    return "done";
  } catch (const std::system_error& misuse) {
    return misuse.code() == std::errc::resource_deadlock_would_occur ? "rejected" : misuse.what();
  } catch (...) {
    return "failed";
  }
}

class SharedLockObject : public testing::Test {
 protected:
  /// Starts async_with_lock(). Its completion adds to `outcomes`.
  void start(mcl::detail::LockRef lock, const Work& work = do_nothing) {
    mcl::async_with_lock(loop, lock, work, record);
  }
  /// Starts async_with_zlock() on `zlock`.
  void start_with_retries(const Work& work = do_nothing) {
    mcl::async_with_zlock(loop, zlock, work, record);
  }
  /// Runs the loop, and returns the outcomes in the order of completion.
  Outcomes run() {
    loop.restart();
    loop.run();
    return std::exchange(outcomes, {});
  }
  /// Returns work that awaits another call on the same lock object.
  Work nested_call(mcl::detail::LockRef lock) {
    return
        [this, lock] { return mcl::async_with_lock(loop, lock, &do_nothing, asio::use_awaitable); };
  }

  mcl::testing::Server server;
  const mcl::MemcachedClient client = patient_client(server.address());
  mcl::Lock holder{client, "key"};
  mcl::RLock rlock{client, "key"};
  mcl::ZLock<Conflict> zlock{client, "key"};
  asio::io_context loop;
  Outcomes outcomes;
  const std::function<void(std::exception_ptr)> record = [this](const std::exception_ptr& error) {
    outcomes.push_back(outcome_of(error));
  };
};

TEST_F(SharedLockObject, RejectsACallWhileTheFirstWaits) {
  mcl::Lock plain(client, "key");
  mcl::LockSet set(client, {"key", "other"}, {}, mcl::LockType::rlock);
  const std::vector<std::function<void()>> calls{[&] { start(rlock); }, [&] { start(zlock); },
                                                 [&] { start(set); }, [&] { start(plain); },
                                                 [&] { start_with_retries(); }};
  for (const auto& call : calls) {
    holder.lock();
    call();
    call();
    call();  // the rejected call must leave the object in use
    loop.restart();
    loop.poll();
    holder.unlock();
    EXPECT_EQ(run(), (Outcomes{"rejected", "rejected", "done"}));
    call();
    EXPECT_EQ(run(), Outcomes{"done"});
  }
}

TEST_F(SharedLockObject, AllowsANestedCallOnlyWithAnExplicitOwner) {
  start(rlock, nested_call(rlock));
  EXPECT_EQ(run(), Outcomes{"rejected"});

  mcl::RLock owned(client, "key", {.owner = mcl::OwnerId::unique()});
  start(owned, nested_call(owned));
  EXPECT_EQ(run(), Outcomes{"done"});
  EXPECT_TRUE(holder.try_lock());
}

TEST_F(SharedLockObject, RejectsACallWhileTheObjectIsLocked) {
  mcl::async_lock(loop, rlock, record);
  EXPECT_EQ(run(), Outcomes{"done"});
  start(rlock);
  EXPECT_EQ(run(), Outcomes{"rejected"});
  EXPECT_EQ(rlock.release(), mcl::Release::released);

  const std::lock_guard held(zlock);
  start_with_retries();
  EXPECT_EQ(run(), Outcomes{"rejected"});
  EXPECT_TRUE(zlock.owns_lock());
}

TEST_F(SharedLockObject, WaitsForAnotherThreadThatHoldsTheObject) {
  mcl::RLock lock(client, "key", {.max_wait = std::chrono::milliseconds(100)});
  const std::lock_guard held(lock);
  start(lock);
  EXPECT_EQ(std::async(std::launch::async, [&] { return run(); }).get(), Outcomes{"failed"});
}

TEST_F(SharedLockObject, StaysInUseWhileARetryLocksAgain) {
  int attempts = 0;
  start_with_retries([&]() -> asio::awaitable<void> {
    if (++attempts > 1) co_return;
    EXPECT_TRUE(server.take_away("key"));
    EXPECT_TRUE(holder.try_lock());
    throw Conflict();
  });
  // The object has no lease once the retry has released the lost one.
  while (attempts == 0 || zlock.fencing_token()) loop.run_one();
  start_with_retries();
  loop.poll();
  holder.unlock();
  EXPECT_EQ(run(), (Outcomes{"rejected", "done"}));
  EXPECT_EQ(attempts, 2);
  start_with_retries();
  EXPECT_EQ(run(), Outcomes{"done"});
}

TEST_F(SharedLockObject, IsUsableInTheCompletionHandler) {
  asio::cancellation_signal cancel;
  const auto start_again = [&](const std::exception_ptr& error) {
    record(error);
    start(zlock);
  };
  const auto expect_first_outcome = [&](const std::string& outcome, const Work& work) {
    mcl::async_with_lock(loop, zlock, work,
                         asio::bind_cancellation_slot(cancel.slot(), start_again));
    EXPECT_EQ(run(), (Outcomes{outcome, "done"}));
    mcl::async_with_zlock(loop, zlock, work,
                          asio::bind_cancellation_slot(cancel.slot(), start_again));
    EXPECT_EQ(run(), (Outcomes{outcome, "done"}));
  };
  expect_first_outcome("done", do_nothing);
  expect_first_outcome("failed", []() -> asio::awaitable<void> { throw Conflict(); });
  expect_first_outcome("failed", [&]() -> asio::awaitable<void> {
    cancel.emit(asio::cancellation_type::terminal);
    co_await asio::post(asio::use_awaitable);
  });
}

TEST_F(SharedLockObject, IsUsableAfterACanceledWait) {
  holder.lock();
  asio::cancellation_signal cancel;
  mcl::async_with_lock(loop, rlock, &do_nothing,
                       asio::bind_cancellation_slot(cancel.slot(), record));
  loop.poll();
  cancel.emit(asio::cancellation_type::terminal);
  EXPECT_EQ(run(), Outcomes{"failed"});
  holder.unlock();
  start(rlock);
  EXPECT_EQ(run(), Outcomes{"done"});
}

TEST_F(SharedLockObject, IsUsableAfterTheLoopOfAWaitingCallIsDestroyed) {
  holder.lock();
  {
    asio::io_context other_loop;
    mcl::async_with_lock(other_loop, rlock, &do_nothing, record);
    other_loop.poll();
  }
  holder.unlock();
  start(rlock);
  EXPECT_EQ(run(), Outcomes{"done"});
}

TEST_F(SharedLockObject, IsUsableInAForkedChild) {
  const auto lock_in_child = [&] {
    asio::io_context child_loop;
    mcl::async_with_lock(child_loop, rlock, &do_nothing, record);
    child_loop.run();
    return outcomes == Outcomes{"done"};
  };
  pid_t child = 0;
  start(rlock, [&] { return child = in_child(lock_in_child), do_nothing(); });
  EXPECT_EQ(run(), Outcomes{"done"});
  EXPECT_TRUE(ended_well(child));
}

TEST_F(SharedLockObject, AdmitsOneOfManyCallsOnAThreadPool) {
  constexpr int calls = 32;
  holder.lock();
  std::atomic<int> rejected = 0;
  std::promise<void> others_rejected;
  asio::thread_pool pool(4);
  for (int call = 0; call < calls; ++call) {
    mcl::async_with_lock(pool, rlock, &do_nothing, [&](const std::exception_ptr& error) {
      if (outcome_of(error) == "rejected" && ++rejected == calls - 1) others_rejected.set_value();
    });
  }
  others_rejected.get_future().wait_for(std::chrono::seconds(10));
  holder.unlock();
  pool.join();
  EXPECT_EQ(rejected, calls - 1);
}

}  // namespace
}  // namespace asio_zlock_test
