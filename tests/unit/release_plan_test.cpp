// The stage in which each key of a set is released.
#include "rules/release_plan.hpp"

#include <gtest/gtest.h>

#include <vector>

namespace release_plan_test {
namespace {

namespace detail = memcachedlock::detail;
using enum detail::KeyUse;

TEST(ReleasePlan, BatchesOnlyTheKeysThatGainFromIt) {
  struct Case {
    const char* name;
    std::vector<detail::PlannedRelease> keys;
    std::string stages;  ///< the initial of each key's ReleaseStage
    detail::ReleaseConditions server = {};
  };
  const auto idle_keys = [](std::size_t count) {
    return std::vector(count, detail::PlannedRelease{idle});
  };
  const std::vector<Case> cases{
      {"small", idle_keys(32), std::string(32, 'w')},
      {"large", idle_keys(33), std::string(33, 'b')},
      {"large, behind a proxy",
       idle_keys(33),
       std::string(33, 'w'),
       {.allows_large_batches = false}},
      {"busy", idle_keys(3), "bbb", {.is_busy = true}},
      {"two responses", {{needs_response}, {needs_response}, {idle}}, "llw"},
      {"three responses", {{needs_response}, {needs_response}, {needs_response}}, "bbb"},
      {"one contended", {{has_other_client}, {idle}}, "cw"},
      {"two contended", {{has_other_client}, {has_local_waiter}, {idle}}, "bbb"},
      {"recent contention", {{has_other_client}, {recently_contended}}, "bb"},
      {"handoff", {{has_local_waiter}, {recently_contended}, {recently_contended}}, "cww"},
      {"handoff instead of a read", {{has_local_waiter, true}, {has_other_client, true}}, "lb"},
      {"failed node", {{has_other_client}, {has_other_client}}, "cc", {.has_failed_node = true}}};
  for (Case one : cases) {
    detail::plan_release(one.keys, one.server);
    std::string stages;
    for (const auto& key : one.keys) stages += "wcbl"[static_cast<std::size_t>(key.stage)];
    EXPECT_EQ(stages, one.stages) << one.name;
  }
}

TEST(ReleasePlan, BatchesSeveralKeysWhosePacketWasNotSent) {
  const auto replan = [](std::vector<detail::PlannedRelease> keys,
                         detail::ReleaseConditions server) {
    detail::plan_release(keys, server);
    detail::plan_unsent_removals(keys, server);
    std::string stages;
    for (const auto& key : keys) {
      stages += "wcbl"[static_cast<std::size_t>(key.stage)];
      if (key.reads_first) stages += '+';
    }
    return stages;
  };
  EXPECT_EQ(replan({{idle}, {has_other_client}, {idle}}, {}), "b+cb+");
  EXPECT_EQ(replan({{idle}, {has_other_client}}, {}), "wc");
  EXPECT_EQ(replan({{idle}, {idle}}, {.has_failed_node = true}), "ww");
}

}  // namespace
}  // namespace release_plan_test
