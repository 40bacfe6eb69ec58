// A service that takes a lock, and tests of it that need no memcached.
#include <gtest/gtest.h>

#include <functional>
#include <memcachedlock/memcachedlock.hpp>
#include <memcachedlock/testing.hpp>

namespace {

/// The code under test. Returns false if the invoices may have been sent twice, or not at all.
bool send_invoices(const memcachedlock::MemcachedClient& client,
                   const std::function<void()>& send) {
  try {
    memcachedlock::with_lock(client, "invoices", send)();
    return true;
  } catch (const memcachedlock::Error&) {
    return false;
  }
}

class Invoices : public testing::Test {
 protected:
  memcachedlock::testing::Server server;
  const memcachedlock::MemcachedClient client{server.address()};
};

TEST_F(Invoices, AreSentUnderTheLock) {
  EXPECT_TRUE(send_invoices(client, [&] { EXPECT_TRUE(inspect(client, "invoices")); }));
}

TEST_F(Invoices, ALostLockIsReported) {
  EXPECT_FALSE(send_invoices(client, [&] { server.take_away("invoices"); }));
}

}  // namespace
