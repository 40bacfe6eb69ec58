// Whether a granted acquire may start its work, and with which fencing token.
#include "rules/grant_check.hpp"

#include "holder_fixture.hpp"

namespace holder_fixture::grant_check_test {
namespace {

using enum GrantVerdict;

TEST(GrantCheck, FollowsTheTable) {
  struct Case {
    const char* name;
    std::chrono::milliseconds now = 1s;
    bool is_admitted = true;
    CacheGeneration generation = first_run;
    bool was_restarted_before_marker = false;

    bool may_mark = true;
    GrantVerdict verdict = hold;
  };
  const std::vector<Case> cases{
      {.name = "in time"},
      {.name = "just before the margin", .now = 9'499ms},
      {.name = "within the margin", .now = 9'500ms, .verdict = start_over},
      {.name = "guarded", .is_admitted = false, .may_mark = false, .verdict = wait_for_guard},
      {.name = "restarted", .generation = after_restart, .may_mark = false, .verdict = start_over},
      {.name = "restarted later", .was_restarted_before_marker = true, .verdict = start_over}};
  for (const Case& row : cases) {
    const Admission admission{.is_admitted = row.is_admitted, .cache_generation = row.generation};
    const GrantFacts facts{.admission = admission,
                           .record_incarnation = first_run.incarnation,
                           .lease = {at(0s).local, 10s},
                           .was_restarted_before_marker = row.was_restarted_before_marker};
    EXPECT_EQ(may_mark_grant(facts), row.may_mark) << row.name;
    EXPECT_EQ(judge_grant(facts, at(row.now).local), row.verdict) << row.name;
  }
}

TEST(GrantCheck, ChoosesTheFencingToken) {
  struct Case {
    const char* name;
    TokenSources sources;
    memcachedlock::FencingToken token;
  };
  const std::vector<Case> cases{{"the epoch and the CAS id", {5, 9}, {5, 9}},
                                {"a named owner", {5, 9, {4, 2}}, {4, 2}},
                                {"unverified", {5, 9, {}, true}, {5, 0}},
                                {"best-effort mode", {0, 9}, {}}};
  for (const Case& row : cases) EXPECT_EQ(choose_fencing_token(row.sources), row.token) << row.name;
}

}  // namespace
}  // namespace holder_fixture::grant_check_test
