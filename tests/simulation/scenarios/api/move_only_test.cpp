// LockedFunction and LogObserver accept move-only callables.
#include <functional>
#include <memory>
#include <string>

#include "scenario.hpp"

namespace move_only_test {
namespace {

class MoveOnly : public testing::Test {
 protected:
  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
};

TEST_F(MoveOnly, FunctionIsSharedByCopies) {
  const mcl::LockedFunction<int&(std::unique_ptr<int>)> add = mcl::with_lock(
      client, "key",
      [sum = std::make_unique<int>()](std::unique_ptr<int> term) -> int& { return *sum += *term; });
  const auto copy = add;  // NOLINT(performance-unnecessary-copy-initialization)
  EXPECT_EQ(add(std::make_unique<int>(1)), 1);
  EXPECT_EQ(copy(std::make_unique<int>(2)), 3);
}

TEST_F(MoveOnly, KeyFunctionIsAccepted) {
  const mcl::LockedFunction<int()> call = mcl::with_lock(
      client, [key = std::make_unique<std::string>("key")] { return *key; }, [] { return 1; });
  EXPECT_EQ(call(), 1);
}

TEST_F(MoveOnly, IsNotHowACopyableFunctionIsTreated) {
  const mcl::LockedFunction<int()> count =
      mcl::with_lock(client, "key", [calls = 0]() mutable { return ++calls; });
  const auto copy = count;  // NOLINT(performance-unnecessary-copy-initialization)
  EXPECT_EQ(count(), 1);
  EXPECT_EQ(copy(), 1);
}

TEST_F(MoveOnly, SinkReceivesTheLog) {
  std::string log;
  std::move_only_function<void(std::string_view)> sink = [&](std::string_view line) {
    log += line;
  };
  const mcl::MemcachedClient logging(
      server.address(), {.observer = std::make_shared<mcl::LogObserver>(std::move(sink))});
  mcl::with_lock(logging, "key", [] {})();
  EXPECT_TRUE(log.contains("acquired")) << log;
}

}  // namespace
}  // namespace move_only_test
