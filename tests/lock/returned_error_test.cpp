// run_transaction() with a body that returns its errors in a std::expected.
#include <gtest/gtest.h>

#include <expected>
#include <functional>
#include <stdexcept>
#include <string>
#include <tuple>
#include <utility>

#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/testing.hpp"
#include "memcachedlock/transaction.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"

namespace returned_error_test {
namespace {

namespace mcl = memcachedlock;

struct Failure {
  bool is_conflict = false;
};
constexpr auto is_conflict = [](const Failure& failure) { return failure.is_conflict; };

/// Appends to its log a "c" for a commit, and an "r" for a rollback.
class LoggedWork {
 public:
  explicit LoggedWork(std::string& log) : log_(log) {}
  ~LoggedWork() { abort(); }
  LoggedWork(const LoggedWork&) = delete;
  LoggedWork& operator=(const LoggedWork&) = delete;

  void commit() {
    if (!std::exchange(is_open_, false)) throw std::logic_error("the transaction has ended");
    log_ += 'c';
  }
  void abort() {
    if (std::exchange(is_open_, false)) log_ += 'r';
  }

 private:
  std::string& log_;
  bool is_open_ = true;
};

using Work = mcl::LockedTransaction<LoggedWork, mcl::ConflictIf<Failure, is_conflict>>;
using Result = std::expected<int, Failure>;

class ReturnedError : public testing::Test {
 protected:
  Result run(const std::function<Result(Work&)>& body) {
    return mcl::run_transaction<Work>(log, body, /*max_attempts=*/3);
  }

  const Result error = std::unexpected(Failure{});
  const Result conflict = std::unexpected(Failure{.is_conflict = true});
  std::string log;
};

TEST_F(ReturnedError, RollsBack) {
  EXPECT_FALSE(run([&](Work& /*work*/) { return error; }));
  EXPECT_EQ(log, "r");
}

TEST_F(ReturnedError, IsRetriedIfItIsAConflict) {
  EXPECT_EQ(run([&](Work& /*work*/) { return log.empty() ? conflict : 7; }), 7);
  EXPECT_EQ(log, "rc");
}

TEST_F(ReturnedError, IsReturnedFromTheLastAttempt) {
  EXPECT_TRUE(run([&](Work& /*work*/) { return conflict; }).error().is_conflict);
  EXPECT_EQ(log, "rrr");
}

TEST_F(ReturnedError, MayFollowAnAbort) {
  const auto abort_and_return = [&](const Result& result) {
    return run([&](Work& work) {
      work.abort();
      return result;
    });
  };
  EXPECT_FALSE(abort_and_return(error));
  EXPECT_FALSE(abort_and_return(conflict));
  EXPECT_EQ(log, "rrrr");
  EXPECT_THROW(std::ignore = abort_and_return(7), std::logic_error);
}

TEST_F(ReturnedError, IsNeverRetriedAfterACommit) {
  for (const Result& result : {error, conflict}) {
    EXPECT_FALSE(run([&](Work& work) {
      work.commit();
      return result;
    }));
  }
  const auto commit_and_throw = [](Work& work) -> Result {
    work.commit();
    throw Failure{.is_conflict = true};
  };
  EXPECT_THROW(std::ignore = run(commit_and_throw), Failure);
  EXPECT_EQ(log, "ccc");
}

TEST_F(ReturnedError, MayBeAReference) {
  const auto body = [&](Work& /*work*/) -> const Result& { return error; };
  EXPECT_EQ(&mcl::run_transaction<Work>(log, body), &error);
  EXPECT_EQ(log, "r");
}

TEST_F(ReturnedError, KeepsTheLocksOnlyForARetry) {
  const mcl::testing::Server server;
  const mcl::MemcachedClient client = patient_client(server.address());
  const auto is_free = [&] { return mcl::Lock(client, "key").try_lock(); };
  const auto result = run([&](Work& work) {
    EXPECT_EQ(is_free(), log.empty());
    mcl::ZLock<Failure> lock(client, "key", {.reservation = std::chrono::seconds(30)});
    lock.lock();
    work.keep(lock.defer_release());
    return log.empty() ? conflict : error;
  });
  EXPECT_FALSE(result);
  EXPECT_TRUE(eventually(is_free));
}

}  // namespace
}  // namespace returned_error_test
