// with_stop(): a stop token ends the wait of a wrapped call.
#include <vector>

#include "three_servers.hpp"

namespace with_stop_test {
namespace {

struct Conflict {};

std::string one_key() { return "key"; }
std::vector<std::string> two_keys() { return {"a", "key"}; }

/// A lock that takes no stop tokens.
struct PlainLock {
  void lock() { inner.lock(); }
  void unlock() { inner.unlock(); }
  bool try_lock_for(std::chrono::milliseconds limit) { return inner.try_lock_for(limit); }
  mcl::Lock inner;
};

class WithStop : public ThreeServers {
 protected:
  using Call = std::function<int(const std::stop_token&)>;

  /// `call` runs `work` under "key". A stop must end its wait within `slack`.
  void check(const Call& call, bool majority = false, sim::Time slack = 20ms) {
    runs = 0;
    const sim::Process holder = hold_elsewhere("key", 5s, majority);
    std::stop_source source;
    const sim::Time delay = sim::between(1ms, 4s);
    const std::jthread canceller([&] {
      sim::sleep(delay);
      source.request_stop();
    });
    const sim::Time time =
        sim::time_of([&] { EXPECT_THROW(call(source.get_token()), mcl::Cancelled); });
    EXPECT_TRUE(sim::is_within(time, delay, delay + slack));
    holder.join();
    EXPECT_THROW(call(source.get_token()), mcl::Cancelled);  // though the key is free
    EXPECT_EQ(runs, 0);
    EXPECT_EQ(call(std::stop_source().get_token()), 1);
    EXPECT_TRUE(mcl::LockSet(new_client(), two_keys(), {.majority = majority}).try_lock_for(20ms));
  }
  template <class Wrapper>
  static Call call_of(const Wrapper& wrapper) {
    return [wrapper](const std::stop_token& stop) { return wrapper.with_stop(stop)(); };
  }

  int runs = 0;
  const std::function<int()> work = [this] { return ++runs; };
};

TEST_F(WithStop, EndsTheWaitOfWithLockAndWithRLock) {
  for (const bool majority : {false, true}) {
    const mcl::LockOptions options{.majority = majority};
    check(call_of(mcl::with_lock(client, one_key, work, options)), majority);
    check(call_of(mcl::with_lock(client, two_keys, work, options)), majority);
    check(call_of(mcl::with_rlock(client, one_key, work, options)), majority);
    check(call_of(mcl::with_rlock(client, two_keys, work, options)), majority);
  }
}

TEST_F(WithStop, EndsTheWaitOfWithZLock) {
  for (const auto transaction : {mcl::Transaction::inside, mcl::Transaction::outside}) {
    const mcl::ZLockOptions options{.transaction = transaction};
    check(call_of(mcl::with_zlock<Conflict>(client, one_key, work, options)));
    check(call_of(mcl::with_zlock<Conflict>(client, two_keys, work, options)));
  }
}

TEST_F(WithStop, EndsTheWaitOfWithLockable) {
  const auto with_tokens = [&](const std::string& key) { return mcl::Lock(client, key); };
  const auto plain = [&](const std::string& key) { return PlainLock{mcl::Lock(client, key)}; };
  for (const auto max_wait :
       std::initializer_list<std::optional<std::chrono::milliseconds>>{std::nullopt, 1min}) {
    check(call_of(mcl::with_lockable(with_tokens, one_key, work, max_wait)));
    check(call_of(mcl::with_lockable(plain, one_key, work, max_wait)), false, 70ms);
  }
}

TEST_F(WithStop, KeepsTheLimitOfWithLockable) {
  const sim::Process holder = hold_elsewhere("key", 20s);
  const auto times_out = [&](const Call& call) {
    const std::stop_source source;
    const sim::Time time =
        sim::time_of([&] { EXPECT_THROW(call(source.get_token()), mcl::TimedOut); });
    return sim::is_within(time, 5s, 5'100ms);
  };
  const auto with_tokens = [&](const std::string& key) { return mcl::Lock(client, key); };
  const auto plain = [&](const std::string& key) { return PlainLock{mcl::Lock(client, key)}; };
  EXPECT_TRUE(times_out(call_of(mcl::with_lockable(with_tokens, one_key, work, 5s))));
  EXPECT_TRUE(times_out(call_of(mcl::with_lockable(plain, one_key, work, 5s))));
}

TEST_F(WithStop, UsesTheStateOfAMutableWrapperAndLeavesItWithoutAToken) {
  auto count = mcl::with_lock(client, one_key, [this, calls = 0]() mutable {
    ++runs;
    return ++calls;
  });
  check([&](const std::stop_token& stop) { return count.with_stop(stop)(); });
  EXPECT_EQ(count(), 2);
}

TEST_F(WithStop, KeepsATemporaryWrapperAlive) {
  check([&](const std::stop_token& stop) {
    auto only_movable = [step = std::make_unique<int>(1), this] { return runs += *step; };
    const auto kept = mcl::with_lock(client, one_key, std::move(only_movable)).with_stop(stop);
    return kept();
  });
}

TEST_F(WithStop, DoesNotInterruptAFunctionThatHasBegun) {
  std::stop_source source;
  const auto stop_and_work = [&](const mcl::Lease& lease) {
    source.request_stop();
    sim::sleep(1s);
    return lease.owns_lock();
  };
  EXPECT_TRUE(mcl::with_lock(client, one_key, stop_and_work).with_stop(source.get_token())());
}

}  // namespace
}  // namespace with_stop_test
