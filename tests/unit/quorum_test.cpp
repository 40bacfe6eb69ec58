// How long the replicas of a majority lock form a quorum.
#include "rules/quorum.hpp"

#include "holder_fixture.hpp"

namespace holder_fixture::quorum_test {
namespace {

TEST(Quorum, EndsWithTheSecondLongestLease) {
  constexpr Clock::time_point not_held{};
  const auto early = at(1s).local;
  const auto middle = at(2s).local;
  const auto late = at(3s).local;
  EXPECT_EQ(end_of_quorum({late, early, middle}), middle);
  EXPECT_EQ(end_of_quorum({late, not_held, early}), early);
  EXPECT_EQ(end_of_quorum({not_held, late, not_held}), not_held);
}

}  // namespace
}  // namespace holder_fixture::quorum_test
