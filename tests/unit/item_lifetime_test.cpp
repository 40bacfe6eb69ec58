// How long a lock's item outlives its leases.
#include "rules/item_lifetime.hpp"

#include "holder_fixture.hpp"

namespace holder_fixture::item_lifetime_test {
namespace {

TEST(ItemLifetime, HasAMarginOfTenMinutesOrOneMoreLease) {
  EXPECT_EQ(item_ttl_with_margin(30s), 10min + 30s);
  EXPECT_EQ(item_ttl_with_margin(1h), 2h + confirmation_grace);
}

TEST(ItemLifetime, CoversTheLongestLeaseUnlessTheExpiryIsKnown) {
  Record record = record_with({entry("A"), entry("B")});
  record.entries.back().lease = 1h;
  EXPECT_EQ(lifetime_that_keeps_expiry(record).item, 0s);
  record.expiry = 0;
  EXPECT_EQ(lifetime_that_keeps_expiry(record).item, item_ttl_with_margin(1h));
}

}  // namespace
}  // namespace holder_fixture::item_lifetime_test
