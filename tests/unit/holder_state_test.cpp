// The transitions of a holder's state.
#include "rules/holder_state.hpp"

#include "holder_fixture.hpp"

namespace holder_fixture::holder_state_test {
namespace {

TEST(HolderState, ConfirmsAnUnverifiedGrantWithItsFirstLease) {
  HolderState holder({}, {.acquisition_id = "A",
                          .record = record_with({entry("A")}),
                          .fence = {5, 0},
                          .until = at(2s).local,
                          .confirmed = false,
                          .finished_ids = {"B"}});
  holder.note_read(record_with({entry("A")}), {.id = 9});
  holder.start_lease(at(10s).local);
  EXPECT_TRUE(holder.is_confirmed());
  EXPECT_TRUE(holder.finished_ids().empty());
  EXPECT_EQ(holder.fence(), (memcachedlock::FencingToken{5, 9}));
  EXPECT_EQ(holder.until(), at(10s).local);
}

TEST(HolderState, IsNotShortenedByAPartialRenewal) {
  HolderState holder = holder_in(record_with({entry("A")}));
  holder.extend_lease_to(at(9s).local);
  EXPECT_EQ(holder.until(), at(10s).local);
  holder.extend_lease_to(at(11s).local);
  EXPECT_EQ(holder.until(), at(11s).local);
}

TEST(HolderState, KeepsItsLeaseAndTokenThroughAReclaim) {
  HolderState holder = holder_in(record_with({entry("A")}));
  holder.begin_reclaim();
  EXPECT_TRUE(holder.is_reclaiming());
  holder.complete_reclaim(after_restart);
  EXPECT_FALSE(holder.is_reclaiming());
  EXPECT_TRUE(holder.was_rewritten_after_restart());
  EXPECT_EQ(holder.cache_generation().metadata_id, after_restart.metadata_id);
  EXPECT_EQ(holder.until(), at(10s).local);
  EXPECT_EQ(holder.fence(), token);
}

}  // namespace
}  // namespace holder_fixture::holder_state_test
