// Every course that a round of a majority acquire can take.
#include "rules/majority_round.hpp"

#include <gtest/gtest.h>

#include <array>
#include <string>

namespace majority_round_test {
namespace {

using memcachedlock::detail::MajorityRound;
using memcachedlock::detail::Ranks;
using Outcome = MajorityRound::Outcome;
using Verdict = MajorityRound::Verdict;
using Wait = MajorityRound::Wait;
using WhileWaiting = MajorityRound::WhileWaiting;
using Rank = std::optional<std::size_t>;

constexpr std::array<Rank, 4> ranks_or_none{std::nullopt, 0, 1, 2};

/// A round, together with what its acquire has experienced.
struct Course {
  MajorityRound round;
  Ranks valid = {};
  Ranks failed = {};
  std::array<int, 3> attempts = {};
  bool has_only_outages = true;
  std::string history = {};
};

/// Follows every outcome of every attempt, with every expiry of a lease in between.
class EveryRound : public testing::TestWithParam<Rank> {
 protected:
  void begin_attempt(const Course& before) {
    for (unsigned expired = 0; expired < 8; ++expired) {
      if ((Ranks(expired) & ~before.valid).any()) continue;
      Course course = before;
      course.valid &= ~Ranks(expired);
      course.has_only_outages &= expired == 0;
      const Rank rank = course.round.next_rank(course.valid);
      if (!rank) {
        // Two servers that grant the key are enough, whichever one has failed or was left out.
        EXPECT_FALSE(course.has_only_outages) << course.history;
        continue;
      }
      course.history += " -" + Ranks(expired).to_string() + " try " + std::to_string(*rank);
      ASSERT_FALSE(course.valid[*rank] || course.failed[*rank]) << course.history;
      ASSERT_LE(++course.attempts[*rank], 2) << course.history;
      run_attempt(course);
    }
  }

  void run_attempt(Course course) {
    const std::size_t rank = course.round.rank();
    if (course.round.may_wait()) {
      EXPECT_TRUE((course.valid >> rank).none()) << "waits with a later replica:" << course.history;
    }
    end_in_every_way(course);

    // Even an attempt that does not wait for a holder waits for the restart pause.
    const WhileWaiting early = course.round.on_wait(Wait::brief);
    EXPECT_TRUE(early == WhileWaiting::keep_waiting ||
                early == WhileWaiting::keep_waiting_until_overdue);
    const WhileWaiting late = course.round.on_wait(Wait::overdue);
    course.history += " overdue";
    course.has_only_outages = false;
    if (late == WhileWaiting::stop_waiting) return end_attempt(course, Outcome::held_by_other);
    if (late == WhileWaiting::release_replicas) {
      EXPECT_EQ(early, WhileWaiting::keep_waiting_until_overdue) << course.history;
      course.valid.reset();
    }
    if (course.round.may_wait()) {
      EXPECT_TRUE(course.valid.none()) << "keeps a replica during a long wait:" << course.history;
    }
    end_in_every_way(course);
  }

  void end_in_every_way(const Course& course) {
    using enum MajorityRound::Outcome;
    for (const Outcome outcome : {granted, held_by_other, guarded, unavailable})
      end_attempt(course, outcome);
  }

  void end_attempt(Course course, Outcome outcome) {
    const std::size_t rank = course.round.rank();
    course.history += std::string(" ") + "ghru"[static_cast<std::size_t>(outcome)];
    course.valid[rank] = outcome == Outcome::granted;
    course.failed[rank] = outcome == Outcome::unavailable;
    course.has_only_outages &= course.valid[rank] || course.failed[rank];

    const Verdict verdict = course.round.end_attempt(outcome, course.valid);
    EXPECT_EQ(verdict == Verdict::has_quorum, course.valid.count() == 2) << course.history;
    EXPECT_EQ(verdict == Verdict::lacks_servers, course.failed.count() == 2) << course.history;
    EXPECT_TRUE(verdict != Verdict::time_out || outcome == Outcome::held_by_other);
    EXPECT_EQ(course.round.unavailable(), course.failed);
    ++verdicts[static_cast<std::size_t>(verdict)];
    if (verdict == Verdict::try_next) begin_attempt(course);
  }

  std::array<int, 4> verdicts{};
};

TEST_P(EveryRound, EndsAndKeepsTheLockOrder) {
  begin_attempt({MajorityRound(GetParam())});
  for (const int count : verdicts) EXPECT_GT(count, 0);
}

INSTANTIATE_TEST_SUITE_P(LeftOut, EveryRound, testing::ValuesIn(ranks_or_none));

/// Plays one letter per event: an outcome as in `EveryRound`, or `w` for an overdue wait. Returns
/// the ranks that were tried (followed by `!` if they could not wait) and the round's decisions.
std::string play(Rank left_out, std::string_view events) {
  MajorityRound round(left_out);
  Ranks valid;
  std::string text;
  bool is_attempting = false;
  for (const char event : events) {
    if (!std::exchange(is_attempting, true)) {
      const Rank rank = round.next_rank(valid);
      if (!rank) return text + (round.has_released_replicas() ? "again" : "pause");
      text += std::to_string(*rank) + (round.may_wait() ? " " : "! ");
    }
    if (event == 'w') {
      const WhileWaiting decision = round.on_wait(Wait::overdue);
      if (decision == WhileWaiting::release_replicas) valid.reset(), text += "release ";
      if (decision == WhileWaiting::stop_waiting) text += "stop ";
      continue;
    }
    valid[round.rank()] = event == 'g';
    is_attempting = false;
    const auto outcome = static_cast<Outcome>(std::string_view("ghru").find(event));
    const std::array names{"", "quorum", "timeout", "unavailable"};
    text += names[static_cast<std::size_t>(round.end_attempt(outcome, valid))];
  }
  return text;
}

TEST(MajorityRound, FollowsTheRulesOfMajorities) {
  EXPECT_EQ(play({}, "gg"), "0 1 quorum");
  EXPECT_EQ(play({}, "gug"), "0 1 2 quorum");
  EXPECT_EQ(play({}, "uu"), "0 1 unavailable");
  EXPECT_EQ(play({}, "gh"), "0 1 timeout");
  EXPECT_EQ(play({}, "grrg"), "0 1 2 pause");
  EXPECT_EQ(play({}, "gwgug"), "0 1 release 2 0! quorum");
  EXPECT_EQ(play({}, "gwguwhg"), "0 1 release 2 0! again");
  EXPECT_EQ(play({}, "gwrrg"), "0 1 release 2 again");
  EXPECT_EQ(play(0, "gg"), "1 2 quorum");
  EXPECT_EQ(play(0, "ugg"), "1 0 2 quorum");
  EXPECT_EQ(play(0, "gug"), "1 2 0! quorum");
  EXPECT_EQ(play(1, "gwhg"), "0 2 stop 1 quorum");
  EXPECT_EQ(play(2, "gwgg"), "0 1 release 0! quorum");
}

TEST(MajorityRound, BlamesRestartGuardsOnlyIfTheyCostTheQuorum) {
  const auto blames_guard = [](Outcome first, Outcome second) {
    MajorityRound round(std::nullopt);
    for (const Outcome outcome : {first, second}) {
      (void)round.next_rank({});
      (void)round.end_attempt(outcome, {});
    }
    return round.has_guard_cost_quorum();
  };
  EXPECT_TRUE(blames_guard(Outcome::guarded, Outcome::guarded));
  EXPECT_TRUE(blames_guard(Outcome::unavailable, Outcome::guarded));
  EXPECT_FALSE(blames_guard(Outcome::guarded, Outcome::held_by_other));
  EXPECT_FALSE(blames_guard(Outcome::unavailable, Outcome::unavailable));
}

TEST(MajorityRound, PreparesTheFirstOpenReplicaAndTheLaggingOneLast) {
  for (const Rank lagging : ranks_or_none) {
    for (unsigned bits = 0; bits < 64; ++bits) {
      const Ranks prepared(bits), guarded(bits >> 3U);
      Rank expected;
      for (std::size_t rank = 0; rank < 3; ++rank) {
        if (!prepared[rank] && !guarded[rank] && (!expected || expected == lagging))
          expected = rank;
      }
      const auto is_guarded = [&](std::size_t rank) { return guarded[rank]; };
      EXPECT_EQ(MajorityRound::rank_to_prepare(prepared, lagging, is_guarded), expected) << bits;
    }
  }
}

TEST(MajorityRound, LeavesOutOnlyAReplicaThatItDoesNotNeed) {
  const auto left_out = MajorityRound::rank_to_leave_out;
  EXPECT_EQ(left_out({}, false, {}), std::nullopt);
  EXPECT_EQ(left_out({}, false, 1), 1U);
  EXPECT_EQ(left_out(0b010, false, 1), std::nullopt);
  EXPECT_EQ(left_out(0b110, true, 1), 0U);
  EXPECT_EQ(left_out(0b111, true, 1), std::nullopt);
}

}  // namespace
}  // namespace majority_round_test
