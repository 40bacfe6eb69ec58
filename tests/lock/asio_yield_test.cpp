// The operations for Asio in stackful coroutines, and its deferred operations under a wrapper.
#include <gtest/gtest.h>

#define BOOST_ASIO_DISABLE_BOOST_COROUTINE
#include <boost/asio/bind_cancellation_slot.hpp>
#include <boost/asio/deferred.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/post.hpp>
#include <boost/asio/spawn.hpp>
#include <utility>

#include "memcachedlock/asio.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/local_server.hpp"
#include "support/lock_types.hpp"
#include "support/patient_client.hpp"

namespace asio_yield_test {
namespace {

namespace mcl = memcachedlock;
namespace asio = boost::asio;

class AsioTokens : public testing::Test {
 protected:
  LocalServer server;
  const mcl::MemcachedClient client = patient_client(server.address());
  asio::io_context loop;
};

asio::awaitable<int> seven() { co_return 7; }

TEST_F(AsioTokens, YieldGivesResultsAndThrowsErrors) {
  mcl::ZLock<Conflict> lock(client, "key", {.on_unavailable = mcl::OnUnavailable::fail});
  const auto request = [&](const asio::yield_context& yield) {
    mcl::async_lock(loop, lock, yield);
    EXPECT_TRUE(mcl::async_extend(loop, lock,
                                  asio::bind_cancellation_slot(asio::cancellation_slot(), yield)));
    EXPECT_EQ(mcl::async_release(loop, lock, yield), mcl::Release::released);
    EXPECT_EQ(mcl::async_with_lock(loop, lock, seven, yield), 7);
    EXPECT_EQ(mcl::async_with_zlock(loop, lock, seven, yield), 7);
    server.stop();
    EXPECT_THROW(mcl::async_try_lock_for(loop, lock, std::chrono::seconds(1), yield),
                 mcl::Unavailable);
  };
  bool has_ended = false;
  asio::spawn(loop, request, [&](const std::exception_ptr& error) { has_ended = !error; });
  loop.run();
  EXPECT_TRUE(has_ended);
}

// A wrapper rejects these results at compile time, as packaging/misuse/deferred.cpp checks.
using Posted = decltype(asio::post(std::declval<asio::io_context&>(), asio::deferred));
static_assert(mcl::detail::AsyncResult<Posted>);
static_assert(mcl::detail::AsyncResult<decltype(asio::deferred.values(1))>);
static_assert(!mcl::detail::AsyncResult<asio::io_context::executor_type>);

}  // namespace
}  // namespace asio_yield_test
