// Short leases, and servers that restart or answer late.
#include "scenario.hpp"
#include "support/lock_once.hpp"

namespace input_test {
namespace {

// The default reservation is longer than this timeout. That is no error, because nothing is
// reserved if the callable begins the transaction itself.
TEST(Options, AShortTimeoutNeedsNoShorterReservation) {
  const sim::Server server;
  const auto write = mcl::with_zlock<int>(
      mcl::MemcachedClient(server.address()), [] { return "key"; }, [] { return 1; }, 500ms);
  EXPECT_EQ(write(), 1);
}

TEST(BadServers, ALockIsAcquiredAgainAfterARestartWithoutANewClient) {
  sim::Server server;
  mcl::Lock lock(mcl::MemcachedClient(server.address()), "key");
  lock.lock();
  server.stop();
  EXPECT_EQ(lock.release(), mcl::Release::unavailable);
  EXPECT_THROW(lock.lock(), mcl::Unavailable);
  server.start();
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { lock.lock(); }), 30s, 34s));  // the restart guard
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TEST(BadServers, AnAnswerAfterTheLeaseIsNoSuccess) {
  sim::Server server;
  const mcl::MemcachedClient client(server.address(), {.operation_timeout = 1min});
  warm_up(client);  // so that the next request is the acquire itself
  server.pause(30s);
  EXPECT_FALSE(mcl::Lock(client, "key").try_lock());
  EXPECT_TRUE(mcl::Lock(client, "key").try_lock());  // no entry was left behind
}

TEST(BadServers, AConnectionThatTimedOutIsNotUsedAgain) {
  sim::Server server;
  const mcl::MemcachedClient client(server.address());
  warm_up(client);
  mcl::Lock lock(client, "key");
  server.pause();
  EXPECT_THROW(lock.lock(), mcl::Unavailable);
  server.resume();
  // memcached carries out the acquire that was not answered. Its entry is removed in the
  // background.
  EXPECT_TRUE(lock.try_lock_for(1s));
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

}  // namespace
}  // namespace input_test
