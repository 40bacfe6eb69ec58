// The operations behind the functions for Asio, while servers hang.
#include <deque>
#include <exception>
#include <future>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "memcachedlock/detail/async_acquire.hpp"
#include "scenario.hpp"
#include "support/lock_once.hpp"

namespace asio_test {
namespace {

/// Starts an operation, and returns its future result.
template <class Operation, class... Arguments>
std::future<bool> start(mcl::BasicLock& lock, const Arguments&... arguments) {
  const auto result = std::make_shared<std::promise<bool>>();
  Operation(lock, arguments..., [result](const std::exception_ptr& error, bool is_held) {
    if (error) return result->set_exception(error);
    result->set_value(is_held);
  }).start();
  return result->get_future();
}
std::future<bool> acquire(mcl::BasicLock& lock) {
  return start<mcl::detail::AsyncAcquire>(lock, std::nullopt);
}
std::future<bool> extend(mcl::BasicLock& lock) { return start<mcl::detail::AsyncExtend>(lock); }

class Asio : public testing::Test {
 protected:
  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
};

// Promise: an error with one key does not affect another key. While the server hangs, an owner can
// enter a lock again that it already holds.
TEST_F(Asio, AnErrorAffectsOnlyItsKey) {
  struct Conflict {};
  server.ask("set memcachedlock:bad 0 0 5\r\nhello");
  mcl::Lock bad(client, "bad");
  mcl::ZLock<Conflict> good(client, "good");
  auto refused = acquire(bad);
  EXPECT_TRUE(acquire(good).get());
  EXPECT_THROW(refused.get(), mcl::ServerError);
  EXPECT_TRUE(good.owns_lock());

  const mcl::LockOptions owner{.owner = mcl::OwnerId::unique()};
  mcl::RLock outer(client, "key", owner);
  outer.lock();
  mcl::RLock inner(client, "key", owner);
  mcl::Lock other(client, "other");
  server.pause();
  auto unanswered = acquire(other);
  EXPECT_TRUE(acquire(inner).get());
  EXPECT_THROW(unanswered.get(), mcl::Unavailable);
  EXPECT_TRUE(inner.owns_lock());
  server.resume();
}

// Fault: the server hangs, and many acquires share the failure of one. Promise: each error names
// its own key, and no other.
TEST_F(Asio, ASharedErrorNamesItsOwnKey) {
  std::deque<mcl::Lock> locks;
  std::deque<std::future<bool>> results;
  server.pause();
  for (int i = 0; i < 10; ++i) {
    results.push_back(acquire(locks.emplace_back(client, "key" + std::to_string(i))));
  }
  for (std::size_t i = 0; i < results.size(); ++i) {
    const std::string key = "key" + std::to_string(i);
    try {
      results[i].get();
      ADD_FAILURE() << key;
    } catch (const mcl::Unavailable& error) {
      const std::string text = error.what();
      EXPECT_EQ(error.key(), key);
      EXPECT_TRUE(text.ends_with("(key \"" + key + "\")")) << text;
      EXPECT_EQ(text.find("(key"), text.rfind("(key")) << text;
    }
  }
  EXPECT_TRUE(sim::is_within(sim::now(), 1s, 1'050ms));
}

// Fault: during a move a lock is extended at two servers, and the second one hangs. Promise: keys
// at the first server can be acquired.
TEST_F(Asio, AHungSecondServerDelaysNoOtherKeys) {
  sim::Server second;
  const std::string both = server.address() + "," + second.address();
  const auto key_at = [after = mcl::MemcachedClient(both)](const sim::Server& home) {
    std::string key = "k";
    while (after.server_of(key).to_string() != home.address()) key += 'k';
    return key;
  };
  lock_once(mcl::Lock(client, "key"));
  ASSERT_EQ(mcl::move_servers(client, both, {.part = mcl::MoveOptions::Part::begin}),
            mcl::Moved::begun);
  mcl::Lock held(client, key_at(second));
  held.lock();
  ASSERT_NE(second.get("memcachedlock:" + key_at(second)), "");
  second.pause();
  mcl::Lock other(client, key_at(server));
  auto extended = extend(held);
  EXPECT_TRUE(
      sim::is_within(sim::time_of([&] { EXPECT_TRUE(acquire(other).get()); }), 0s, 1'050ms));
  EXPECT_THROW(extended.get(), mcl::Unavailable);
  second.resume();
}

// Fault: a server hangs while many coroutines release or extend locks there. Promise: they all
// share one time limit.
TEST_F(Asio, ManyLocksThatAreDroppedAtASilentServerCostOneLimit) {
  for (const bool extends : {false, true}) {
    std::deque<mcl::Lock> locks;
    for (int i = 0; i < 30; ++i) {
      EXPECT_TRUE(acquire(locks.emplace_back(client, std::to_string(i))).get());
    }
    server.pause();
    const sim::Time began = sim::now();
    std::vector<std::future<bool>> results;
    if (extends) {
      for (mcl::Lock& lock : locks) results.push_back(extend(lock));
    } else {
      locks.clear();
    }
    mcl::Lock next(client, "next");
    results.push_back(acquire(next));
    for (auto& result : results) EXPECT_THROW(result.get(), mcl::Unavailable);
    EXPECT_TRUE(sim::is_within(sim::now() - began, 1s, 1'050ms)) << extends;
    server.resume();
  }
}

}  // namespace
}  // namespace asio_test
