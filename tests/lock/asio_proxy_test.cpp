// Asio calls in best-effort mode, through real proxies.
#include <gtest/gtest.h>

#include <boost/asio/thread_pool.hpp>
#include <boost/asio/use_future.hpp>

#include "memcachedlock/asio.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/local_proxy.hpp"
#include "support/patient_client.hpp"

namespace mcl = memcachedlock;

namespace asio_proxy_test {
namespace {

using AsioProxy = testing::TestWithParam<ProxyKind>;
INSTANTIATE_TEST_SUITE_P(BestEffort, AsioProxy, both_proxies());

TEST_P(AsioProxy, WaitsAcquiresAndReleases) {
  const LocalProxy proxy(GetParam());
  const auto client = patient_client(proxy.address(), {.best_effort = true});
  const pid_t holder = in_child([&] {
    mcl::Lock held(client, "key");
    held.lock();
    const auto has_waiter = [&] {
      const auto status = mcl::inspect(client, "key");
      return status && !status->waiters.empty();
    };
    return eventually(has_waiter) && held.release() == mcl::Release::released;
  });
  ASSERT_TRUE(eventually([&] { return mcl::inspect(client, "key").has_value(); }));

  mcl::Lock lock(client, "key", {.owner = mcl::OwnerId::unique()});
  boost::asio::thread_pool pool(1);
  mcl::async_lock(pool.get_executor(), lock, boost::asio::use_future).get();
  EXPECT_TRUE(ended_well(holder));
  EXPECT_EQ(mcl::async_release(pool.get_executor(), lock, boost::asio::use_future).get(),
            mcl::Release::released);
  pool.join();
}

}  // namespace
}  // namespace asio_proxy_test
