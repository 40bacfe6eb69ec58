// A braced list means options in every wrapper, as it does in the constructor of a lock.
#include "scenario.hpp"
#include "three_servers.hpp"

namespace braces_test {
namespace {

struct Conflict {};

void work_for_a_minute() { sim::sleep(1min); }

class Braces : public ThreeServers {};

TEST_F(Braces, GiveARenewedLease) {
  mcl::set_default_client(client);
  EXPECT_NO_THROW(mcl::with_lock("key", work_for_a_minute, {})());
  EXPECT_NO_THROW(mcl::with_lock("key", work_for_a_minute, {3s})());
  EXPECT_NO_THROW(mcl::with_lock(client, "key", work_for_a_minute, {})());
  EXPECT_NO_THROW(mcl::with_lock(client, "key", work_for_a_minute, {3s})());
  EXPECT_NO_THROW(mcl::with_lock(client, "key", work_for_a_minute, {3s, 50ms})());
  EXPECT_NO_THROW(mcl::with_rlock("key", work_for_a_minute, {3s})());
  EXPECT_NO_THROW(mcl::with_rlock("key", work_for_a_minute, {3s, 50ms})());
  EXPECT_NO_THROW(mcl::with_rlock(client, "key", work_for_a_minute, {3s})());
}

TEST_F(Braces, GiveTheDefaultsOfAZLock) {
  mcl::set_default_client(client);
  const auto holds_after_ten_seconds = [](const mcl::Lease& lease) {
    sim::sleep(10s);
    return lease.owns_lock();
  };
  EXPECT_TRUE(mcl::with_zlock<Conflict>("key", holds_after_ten_seconds, {})());
  EXPECT_TRUE(mcl::with_zlock<Conflict>(client, "key", holds_after_ten_seconds, {})());
  EXPECT_FALSE(mcl::with_zlock<Conflict>("key", holds_after_ten_seconds, {3s})());
  EXPECT_FALSE(mcl::with_zlock<Conflict>(client, "key", holds_after_ten_seconds, {3s})());
}

}  // namespace
}  // namespace braces_test
