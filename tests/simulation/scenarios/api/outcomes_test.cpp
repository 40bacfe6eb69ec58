// The outcomes of a wrapped call, with deadlines and try_call(), for each wrapper.
#include <stdexcept>

#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"

namespace outcomes_test {
namespace {

using std::chrono::steady_clock;

class Outcomes : public testing::TestWithParam<std::string> {
 protected:
  Outcomes() {
    const mcl::LockOptions options{.renew = false, .max_wait = 10s};
    mcl::ZLockOptions soft{.max_wait = 10s};
    if (GetParam() == "zlock_outside") soft.transaction = mcl::Transaction::outside;
    const std::vector<std::string> keys{"a", "key"};
    const auto make_lock = [this](const std::string& key) {
      return mcl::Lock(client, key, {.renew = false});
    };
    const auto run = [this] { return ++runs, work(), 7; };
    if (GetParam() == "lock") use(mcl::with_lock(client, "key", run, options));
    if (GetParam() == "rlock") use(mcl::with_rlock(client, "key", run, options));
    if (GetParam() == "set") use(mcl::with_lock(client, keys, run, options));
    if (GetParam() == "lockable") use(mcl::with_lockable(make_lock, "key", run, 10s));
    if (GetParam() == "zlock_set") use(mcl::with_zlock<Conflict>(client, keys, run, soft));
    if (!call) use(mcl::with_zlock<Conflict>(client, "key", run, soft));
    warm_up(client);
  }
  template <class Wrapper>
  void use(const Wrapper& wrapper) {
    call = wrapper;
    try_call = [wrapper] { return wrapper.try_call(); };
    call_within = [this, wrapper](sim::Time time) {
      return wrapper.with_stop(stop.get_token()).with_deadline(steady_clock::now() + time)();
    };
  }
  template <class Error>
  void expect_refusal(const std::function<void()>& refused, sim::Time after) {
    EXPECT_TRUE(
        sim::is_within(sim::time_of([&] { EXPECT_THROW(refused(), Error); }), after, after + 10ms));
    EXPECT_EQ(runs, 0);
  }

  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
  mcl::Lock other{client, "key"};
  const bool is_soft = GetParam().starts_with("zlock");
  std::stop_source stop;
  int runs = 0;
  std::function<void()> work = [] {};
  std::function<int()> call;
  std::function<std::optional<int>()> try_call;
  std::function<int(sim::Time)> call_within;
};
INSTANTIATE_TEST_SUITE_P(Wrapped, Outcomes,
                         testing::Values("lock", "rlock", "set", "lockable", "zlock", "zlock_set",
                                         "zlock_outside"),
                         [](const auto& one) { return one.param; });

TEST_P(Outcomes, OfAFunctionThatThrows) {
  work = [] { throw mcl::TimedOut("of the function"); };
  EXPECT_THROW(call(), mcl::TimedOut);
  EXPECT_THROW(try_call(), mcl::TimedOut);
  EXPECT_EQ(runs, 2);
  EXPECT_TRUE(other.try_lock());
}

TEST_P(Outcomes, OfAnUnansweredAcquire) {
  server.pause();
  if (!is_soft) return expect_refusal<mcl::Unavailable>(call, 1s);
  EXPECT_EQ(call(), 7);
  EXPECT_EQ(try_call(), 7);
}

TEST_P(Outcomes, OfAWaitBeyondMaxWait) {
  other.lock();
  expect_refusal<mcl::TimedOut>(call, 10s);
  expect_refusal<mcl::TimedOut>([&] { call_within(1min); }, 10s);
}

TEST_P(Outcomes, OfALostLease) {
  work = [] { sim::sleep(31s); };
  if (is_soft) {
    EXPECT_EQ(call(), 7);
  } else {
    EXPECT_THROW(call(), mcl::LeaseLost);
  }
  EXPECT_EQ(runs, 1);
}

TEST_P(Outcomes, OfAnUnansweredRelease) {
  work = [&] { server.pause(5s); };
  EXPECT_EQ(call(), 7);
}

TEST_P(Outcomes, OfADeadline) {
  expect_refusal<mcl::TimedOut>([&] { call_within(-1ms); }, 0s);
  server.pause(500ms);
  expect_refusal<mcl::TimedOut>([&] { call_within(100ms); }, 500ms);
  ASSERT_TRUE(other.try_lock());
  expect_refusal<mcl::TimedOut>([&] { call_within(2s); }, 2s);
  other.unlock();
  work = [] { sim::sleep(2s); };
  EXPECT_EQ(call_within(1s), 7);
}

TEST_P(Outcomes, OfAStopBeforeTheDeadline) {
  other.lock();
  const std::jthread canceller([&] {
    sim::sleep(1'005ms);
    stop.request_stop();
  });
  expect_refusal<mcl::Cancelled>([&] { call_within(2s); }, 1s);
}

TEST_P(Outcomes, OfATryCall) {
  other.lock();
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { EXPECT_EQ(try_call(), std::nullopt); }), 0s, 5ms));
  EXPECT_EQ(runs, 0);
  other.unlock();
  EXPECT_EQ(try_call(), 7);
}

class OneCall : public testing::Test {
 protected:
  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
};

TEST_F(OneCall, TakesDeadlinesOfAnyClockAndKeepsTheEarlier) {
  using Wall = std::chrono::system_clock;
  auto count = mcl::with_lock(client, "key", [runs = 0]() mutable { return ++runs; });
  EXPECT_EQ(count.with_deadline(Wall::time_point::max())(), 1);
  EXPECT_EQ(count.with_deadline(Wall::now() + 1s).with_stop({}).try_call(), 2);
  EXPECT_THROW(count.with_deadline(Wall::time_point::min()).with_deadline(Wall::now() + 1s)(),
               mcl::TimedOut);
  EXPECT_EQ(count(), 3);
}

TEST_F(OneCall, DoesNotBeginLateWithoutALockEither) {
  const auto fail = [] { FAIL(); };
  const auto no_key = [] { return std::optional<std::string>(); };
  EXPECT_THROW(mcl::with_lock(client, no_key, fail).with_deadline(steady_clock::now())(),
               mcl::TimedOut);
  server.pause();
  EXPECT_THROW(
      mcl::with_zlock<Conflict>(client, "key", fail).with_deadline(steady_clock::now() + 100ms)(),
      mcl::TimedOut);
}

TEST_F(OneCall, ThatIsLateKeepsNoMinimumLockTime) {
  const auto job = mcl::with_lock(client, "key", [] {}, {.at_least = 1h});
  server.pause(500ms);
  EXPECT_THROW(job.with_deadline(steady_clock::now() + 100ms)(), mcl::TimedOut);
  EXPECT_TRUE(job.try_call());
  EXPECT_FALSE(job.try_call());
}

TEST_F(OneCall, ThatIsTriedKeepsReferencesAndEmptyResults) {
  int value = 0;
  EXPECT_EQ(&mcl::with_lock(client, "key", [&]() -> int& { return value; }).try_call()->get(),
            &value);
  EXPECT_TRUE(
      mcl::with_lock(client, "key", [] { return std::optional<int>(); }).try_call().has_value());
}

struct Status {
  [[nodiscard]] bool is_busy() const { return code < 10; }
  int code;
};

TEST_F(OneCall, RunsAgainAfterAConflictByTypeCodeOrResult) {
  int code = 0;
  const auto write = mcl::with_zlock<Conflict, mcl::AnyOf<mcl::ConflictIf<Status, &Status::is_busy>,
                                                          mcl::ConflictResult<&Status::is_busy>>>(
      client, "key", [&](bool throws) {
        if (++code == 1) throw Conflict();
        return throws ? throw Status{code} : Status{code};
      });
  const auto thrown_code = [&] {
    try {
      return -write(true).code;
    } catch (const Status& status) {
      return status.code;
    }
  };
  EXPECT_EQ(write(false).code, 3);
  EXPECT_EQ(thrown_code(), 6);
  code = 8;
  EXPECT_EQ(write(false).code, 10);
  EXPECT_EQ(thrown_code(), 11);
  EXPECT_TRUE(contains(sim::standard_error(), "all 3 of its attempts"));
  EXPECT_EQ(std::ranges::count(sim::standard_error(), '\n'), 1);
}

TEST_F(OneCall, ThatHasBegunRunsAgainAfterItsDeadline) {
  server.stop();
  int runs = 0;
  const auto write = mcl::with_zlock<Conflict>(client, "key", [&] {
    sim::sleep(1s);
    return ++runs == 1 ? throw Conflict() : runs;
  });
  EXPECT_EQ(write.with_deadline(steady_clock::now() + 100ms)(), 2);
}

TEST_F(OneCall, RefusesAConflictResultInAnOuterTransaction) {
  const auto write = mcl::with_zlock<Conflict, mcl::ConflictResult<&Status::is_busy>>(
      client, "key", [] { return Status{1}; }, {.transaction = mcl::Transaction::outside});
  EXPECT_THROW(write(), mcl::InvalidOption);
}

TEST_F(OneCall, WarnsOfAConflictThatIsReturnedButNamedAsAnException) {
  mcl::with_zlock<Status>(client, "key", [] { return Status{1}; })();
  EXPECT_TRUE(contains(sim::standard_error(), "ConflictResult"));
  EXPECT_TRUE(contains(sim::standard_error(), "\"key\""));
}

}  // namespace
}  // namespace outcomes_test
