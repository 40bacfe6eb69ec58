// async_with_zlock() runs a coroutine again after a conflict.
#include <gtest/gtest.h>

#include <boost/asio/bind_cancellation_slot.hpp>
#include <boost/asio/io_context.hpp>
#include <stdexcept>

#include "memcachedlock/asio.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/testing.hpp"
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

}  // namespace
}  // namespace asio_zlock_test
