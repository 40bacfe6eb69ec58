// LockedFunction, and wrapped member functions.
#include <gtest/gtest.h>

#include <chrono>
#include <functional>
#include <memory>
#include <mutex>
#include <stop_token>
#include <string>
#include <utility>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/local_server.hpp"
#include "support/lock_types.hpp"
#include "support/patient_client.hpp"

namespace locked_function_test {
namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

class LockedFunctions : public testing::Test {
 protected:
  [[nodiscard]] mcl::RLock other_holder() const {
    return {client, "key", {.owner = mcl::OwnerId::unique()}};
  }

  LocalServer server;
  const mcl::MemcachedClient client = patient_client(server.address());
};

TEST_F(LockedFunctions, RunEachKindOfWrapperUnderItsLock) {
  const auto is_locked = [&] { return !other_holder().try_lock(); };
  const std::vector<mcl::LockedFunction<bool()>> all{
      mcl::with_lock(client, "key", is_locked), mcl::with_rlock(client, "key", is_locked),
      mcl::with_zlock<Conflict>(client, "key", is_locked)};
  for (const auto& one : all) EXPECT_TRUE(one());
}

/// Notes whether the lock was held when it was made from the original.
struct Witness {
  explicit Witness(std::function<bool()> test) : is_locked(std::move(test)) {}
  Witness(const Witness& other)
      : was_locked(other.is_locked ? other.is_locked() : other.was_locked) {}
  Witness& operator=(const Witness&) = delete;
  virtual ~Witness() = default;

  std::function<bool()> is_locked;
  bool was_locked = false;
};

/// Can be neither copied nor moved.
struct Pinned {
  explicit(false) Pinned(const Witness& from) : was_locked(from.is_locked()) {}
  Pinned(Pinned&&) = delete;
  bool was_locked;
};

bool is_never_a_conflict(const Witness& /*result*/) { return false; }

TEST_F(LockedFunctions, ConvertTheirResultUnderTheLock) {
  Witness data([&] { return !other_holder().try_lock(); });
  const auto get = [&]() -> const Witness& { return data; };
  const auto check = [](const auto& wrapper) {
    EXPECT_TRUE(mcl::LockedFunction<Witness()>(wrapper)().was_locked);
    EXPECT_TRUE(mcl::LockedFunction<Pinned()>(wrapper)().was_locked);
  };
  check(mcl::with_lock(client, "key", get));
  check(mcl::with_rlock(client, std::vector<std::string>{"a", "key"}, get));
  check(mcl::with_zlock<mcl::ConflictResult<is_never_a_conflict>>(client, "key", get));
  check(mcl::with_zlock<Conflict>(client, "key", get, {.transaction = mcl::Transaction::outside}));
  check(mcl::with_lockable([&](const auto& key) { return mcl::Lock(client, key); }, "key", get));

  const auto take = [&]() -> Witness&& { return std::move(data); };
  const auto taken = mcl::with_lock(client, "key", take).try_call();
  EXPECT_TRUE(taken && taken->was_locked);
}

TEST_F(LockedFunctions, CopyAnArgumentOnlyUnderTheLock) {
  std::vector<bool> copies;
  const auto write = mcl::with_zlock<Conflict>(client, "key", [](Witness&& /*data*/) {});
  write(Witness([&]() -> bool { return copies.emplace_back(!other_holder().try_lock()); }));
  ASSERT_FALSE(copies.empty());
  EXPECT_EQ(copies, std::vector(copies.size(), true));
}

TEST_F(LockedFunctions, KeepTheirLimitsInACopy) {
  const mcl::LockedFunction<void()> plain = mcl::with_lock(client, "key", [] {});
  const auto late = plain.with_deadline(std::chrono::steady_clock::now() - 1s);
  auto copy = late;
  EXPECT_THROW(copy(), mcl::TimedOut);

  std::stop_source source;
  source.request_stop();
  const auto stopped = plain.with_stop(source.get_token());
  copy = stopped;
  EXPECT_THROW(copy(), mcl::Cancelled);
}

TEST_F(LockedFunctions, KeepTheLimitsOfACallInAnyOrder) {
  const mcl::LockedFunction<int(int)> same = mcl::with_lock(client, "key", [](int n) { return n; });
  const auto soon = [] { return std::chrono::steady_clock::now() + 20ms; };
  const auto late = std::chrono::system_clock::now() + 1h;
  const std::stop_source running;
  std::stop_source stopped;
  stopped.request_stop();
  EXPECT_EQ(same.with_deadline(late).with_stop(running.get_token()).try_call(7), 7);

  auto holder = other_holder();
  const std::scoped_lock held(holder);
  EXPECT_EQ(same.with_stop(running.get_token()).with_deadline(late).try_call(7), std::nullopt);
  EXPECT_THROW(same.with_deadline(soon()).with_deadline(late)(7), mcl::TimedOut);
  EXPECT_THROW(same.with_stop(stopped.get_token()).with_deadline(late)(7), mcl::Cancelled);
  const mcl::LockedFunction<void()> limited =
      mcl::with_lock(client, "key", [] {}).with_deadline(soon());
  EXPECT_THROW(limited(), mcl::TimedOut);
}

TEST_F(LockedFunctions, PassReferencesAndMoveOnlyValues) {
  const mcl::LockedFunction<int&(int&, std::unique_ptr<int>)> assign = mcl::with_lock(
      client, "key", [](int& to, std::unique_ptr<int> from) -> int& { return to = *from; });
  int number = 0;
  EXPECT_EQ(&assign(number, std::make_unique<int>(1)), &number);
  EXPECT_TRUE(assign.try_call(number, std::make_unique<int>(2)));
  EXPECT_EQ(number, 2);

  const auto by_value = mcl::with_lock(client, "key", [] { return 1; });
  EXPECT_TRUE(mcl::LockedFunction<void()>(by_value).try_call());
}

TEST_F(LockedFunctions, WithALimitOutliveWhatTheyWereMadeFrom) {
  const auto make = [&]() -> mcl::LockedFunction<std::string()> {
    const auto local =
        mcl::with_lock(client, "key", [text = std::string(50, 'x')] { return text; });
    return local.with_stop({});
  };
  auto function = make();
  function = function.with_stop({});
  EXPECT_EQ(function(), std::string(50, 'x'));
}

TEST_F(LockedFunctions, CopyAnArgumentForARetry) {
  std::vector<std::string> seen;
  const mcl::LockedFunction<void(std::string)> write =
      mcl::with_zlock<Conflict>(client, "key", [&](std::string text) {
        seen.push_back(std::move(text));
        if (seen.size() < 3) throw Conflict();
      });
  write("text");
  EXPECT_EQ(seen, std::vector<std::string>(3, "text"));
}

TEST_F(LockedFunctions, ShareTheirStateWithAViewButNotWithACopy) {
  mcl::LockedFunction<int()> count =
      mcl::with_lock(client, "key", [n = 0]() mutable { return ++n; });
  const auto copy = count;
  EXPECT_EQ(count.with_stop({})(), 1);
  EXPECT_EQ(count(), 2);
  EXPECT_EQ(copy(), 1);

  count = nullptr;
  EXPECT_TRUE(count == nullptr && copy != nullptr && !count.with_stop({}));
  EXPECT_THROW(count(), std::bad_function_call);
}

struct Account {
  bool pay(const mcl::Lease& lease, int amount) {
    balance -= amount;
    return lease.remaining() > 1s;
  }
  int balance = 0;
};

TEST_F(LockedFunctions, GiveAMemberFunctionItsLease) {
  Account account;
  EXPECT_TRUE(mcl::with_lock(client, "key", &Account::pay)(account, 1));
  EXPECT_TRUE(mcl::with_zlock<Conflict>(client, "key", &Account::pay)(&account, 2));
  const mcl::LockedFunction<bool(int)> pay =
      mcl::with_zlock<Conflict>(client, "key", std::bind_front(&Account::pay, &account));
  EXPECT_TRUE(pay(4));
  EXPECT_EQ(account.balance, -7);
}

TEST_F(LockedFunctions, ThatFailCanWaiveTheirMinimumLockTime) {
  const auto job = [](const mcl::Lease& lease, bool fails) {
    if (fails) lease.waive_at_least();
  };
  const std::vector<std::string> keys{"key", "other"};
  mcl::with_lock(client, "key", job, {.at_least = 1h})(true);
  mcl::with_lock(client, keys, job, {.at_least = 1h, .max_wait = 20s})(true);
  mcl::with_lock(client, keys, job, {.at_least = 1h, .max_wait = 20s})(false);
  EXPECT_FALSE(other_holder().try_lock());
}

}  // namespace
}  // namespace locked_function_test
