// Which entries of a record have expired, why, and when a waiter must poll next.
#include "rules/expiry_decision.hpp"

#include <gtest/gtest.h>

#include <string>

namespace expiry_decision_test {
namespace {

using namespace std::chrono_literals;
namespace detail = memcachedlock::detail;
using detail::Entry;
using detail::ExpiryReason;
using std::chrono::milliseconds;

constexpr std::int64_t holder_end = 100;

Entry waiter(milliseconds lease = 10s) {
  Entry entry;
  entry.lease = lease;
  entry.end = 2 * holder_end;
  return entry;
}

/// A holder that has renewed without the bounded flag cannot be timed by waiters.
Entry holder(std::uint64_t renewals = 0, std::int64_t end = holder_end) {
  Entry entry = waiter();
  entry.confirmed = true;
  entry.count = renewals;
  entry.end = end;
  return entry;
}

struct Case {
  const char* name;
  std::vector<Entry> ahead;  // Our own entry follows these.
  milliseconds watched{0};
  std::int64_t estimate = 0;
  std::optional<std::int64_t> server_time = {};
  bool is_released = false;
  bool defers = true;
  std::optional<milliseconds> deferred_for = {};

  ExpiryReason reason = ExpiryReason::none;  // Any other reason expects the first entry's removal.
  std::vector<std::size_t> inactive = {};
  std::optional<milliseconds> next_poll = {};
  bool must_write = false;
  bool needs_server_time = false;
  bool is_deferring = false;
};

std::vector<Case> cases() {
  using enum ExpiryReason;
  // clang-format off
  return {
      {.name = "within the drift allowance", .ahead = {holder()}, .watched = 10s, .next_poll = 110ms},
      {.name = "not renewed", .ahead = {holder(), waiter()}, .watched = 10'110ms, .reason = not_renewed},
      {.name = "not bounded", .ahead = {holder(1)}, .watched = 1h, .next_poll = 500ms},
      {.name = "no END", .ahead = {holder(1, 0)}, .watched = 11s, .reason = not_renewed},
      {.name = "released", .ahead = {holder()}, .is_released = true, .reason = released},
      {.name = "new grant", .ahead = {waiter()}, .next_poll = 2'030ms},
      {.name = "new short grant", .ahead = {waiter(300ms)}, .watched = 40ms, .next_poll = 60ms},
      {.name = "short lease ahead", .ahead = {holder(), waiter(300ms)}, .next_poll = 100ms},
      {.name = "late confirmation", .ahead = {waiter()}, .watched = 1s, .must_write = true},
      {.name = "not confirmed", .ahead = {waiter(), waiter()}, .watched = 2'030ms,
       .reason = not_confirmed, .inactive = {1}, .must_write = true},
      {.name = "a second before END", .ahead = {holder()}, .estimate = 99},
      {.name = "a second before END, not queued", .ahead = {holder()}, .estimate = 99,
       .defers = false, .needs_server_time = true},
      {.name = "an estimate is no proof", .ahead = {holder()}, .estimate = 100, .needs_server_time = true},
      {.name = "wrong estimate", .ahead = {holder()}, .estimate = 100, .server_time = 99},
      {.name = "past END", .ahead = {holder()}, .estimate = 100, .server_time = 100,
       .reason = past_end, .is_deferring = true},
      {.name = "left to the waiter ahead", .ahead = {holder(), waiter()}, .estimate = 100,
       .server_time = 100, .is_deferring = true},
      {.name = "not left by a try", .ahead = {holder(), waiter()}, .estimate = 100,
       .server_time = 100, .defers = false, .reason = past_end, .is_deferring = true},
      {.name = "no request while deferring", .ahead = {holder(), waiter()}, .estimate = 100,
       .deferred_for = 249ms, .is_deferring = true},
      {.name = "the waiter ahead has failed", .ahead = {holder(), waiter()}, .estimate = 100,
       .server_time = 100, .deferred_for = 250ms, .reason = past_end, .is_deferring = true},
      {.name = "a live holder resets the delay", .ahead = {holder()}, .deferred_for = 1s},
      {.name = "a new grant does not", .ahead = {waiter()}, .deferred_for = 1s, .is_deferring = true}};
  // clang-format on
}

detail::ExpiryDecision decide(const Case& given, detail::Clock::time_point now) {
  detail::Record record;
  for (const Entry& entry : given.ahead) record.entries.push_back(entry);
  record.entries.push_back(waiter());
  int number = 0;
  for (Entry& entry : record.entries) {
    entry.acquisition_id = std::to_string(++number);
    entry.who = "-@host:1:1";
  }
  const std::vector<detail::Clock::time_point> unchanged_since(record.entries.size(),
                                                               now - given.watched);
  detail::ExpiryInputs inputs{.acquisition_id = record.entries.back().acquisition_id,
                              .unchanged_since = unchanged_since,
                              .now = now,
                              .estimated_server_time = given.estimate,
                              .server_time = given.server_time,
                              .is_first_entry_released = given.is_released,
                              .defers_to_earlier_waiters = given.defers};
  if (given.deferred_for) inputs.deferring_since = now - *given.deferred_for;
  return detail::decide_expiry(record, inputs);
}

TEST(ExpiryDecision, FollowsTheTable) {
  const detail::Clock::time_point now(24h);
  for (const Case& expected : cases()) {
    SCOPED_TRACE(expected.name);
    const detail::ExpiryDecision decision = decide(expected, now);
    EXPECT_EQ(decision.reason, expected.reason);
    EXPECT_EQ(decision.removals, expected.reason == ExpiryReason::none
                                     ? std::vector<std::size_t>()
                                     : std::vector<std::size_t>{0});
    EXPECT_EQ(decision.inactive_waiters, expected.inactive);
    EXPECT_EQ(decision.max_time_without_write != milliseconds::max(), expected.must_write);
    EXPECT_EQ(decision.needs_server_time, expected.needs_server_time);
    EXPECT_EQ(decision.deferring_since.has_value(), expected.is_deferring);
    if (expected.next_poll) {
      EXPECT_EQ(decision.latest_poll_time, now + *expected.next_poll);
    }
  }
}

}  // namespace
}  // namespace expiry_decision_test
