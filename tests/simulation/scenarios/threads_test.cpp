// Lock objects that end together.
#include "scenario.hpp"
#include "support/lock_types.hpp"

namespace threads_test {
namespace {

template <class AnyLock>
class OneSharedObject : public testing::Test {};
using SharedTypes = testing::Types<mcl::Lock, mcl::RLock, mcl::ZLock<Conflict>>;
TYPED_TEST_SUITE(OneSharedObject, SharedTypes);

// Fault: the server hangs, and ten lock objects that hold locks there are destroyed. Promise: all
// together wait for one time limit.
TYPED_TEST(OneSharedObject, EndsWithOthersWithinOneLimit) {
  sim::Server server;
  const mcl::MemcachedClient client(server.address());
  std::vector<TypeParam> locks;
  for (int i = 0; i < 10; ++i) locks.emplace_back(client, "key" + std::to_string(i));
  for (TypeParam& lock : locks) lock.lock();
  server.pause();
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { locks.clear(); }), 1s, 1s + 10ms));
}

}  // namespace
}  // namespace threads_test
