// The requests of a release, and its outcome.
#include "rules/entry_removal.hpp"

#include <variant>

#include "holder_fixture.hpp"

namespace holder_fixture::entry_removal_test {
namespace {

using memcachedlock::Release;
using enum CasResult;
using enum EntryRemoval::Step;

/// A step that the removal must take, and the server's response to it.
struct Exchange {
  EntryRemoval::Step step;
  std::variant<CasResult, Snapshot> response;
};

void respond(EntryRemoval& removal, const Exchange& exchange) {
  if (const auto* const result = std::get_if<CasResult>(&exchange.response)) {
    if (exchange.step == delete_item) return removal.handle_deletion(*result);
    return removal.handle_rewrite(*result);
  }
  const auto& snapshot = std::get<Snapshot>(exchange.response);
  if (exchange.step == read) return removal.handle_read(snapshot);
  if (exchange.step == append_behind_read) return removal.handle_read_before_append(snapshot);
  removal.handle_append(evaluate_removal(snapshot, "A"), snapshot);
}

TEST(EntryRemoval, FollowsTheTable) {
  struct Case {
    const char* name;
    Record record;
    std::vector<Exchange> exchanges;
    Release outcome;
    EntryRemoval::Terms terms = {.cache_generation = first_run};
  };
  const Record alone = record_with({entry("A")});
  const Record with_waiter = record_with({entry("A"), entry("B")});
  const Snapshot still_alone = showing(alone.encode());
  const Snapshot joined = showing(with_waiter.encode());
  const Snapshot left = showing(with_waiter.encode() + " -A");
  const Snapshot taken = showing(record_with({entry("B")}).encode());
  const Snapshot too_late = showing(record_with({entry("B")}).encode() + " -A");
  const Snapshot deleted = no_record(first_run);
  const Snapshot restarted = no_record(after_restart);
  constexpr EntryRemoval::Terms checked{RemoveBy::read_and_append, first_run};
  constexpr EntryRemoval::Terms best_effort{.is_best_effort = true,
                                            .allows_write_behind_read = false};
  constexpr Release released = Release::released;
  constexpr Release lost = Release::lost;
  // clang-format off
  const std::vector<Case> cases{
      {"alone", alone, {{delete_item, done}}, released},
      {"the item has expired", alone, {{delete_item, absent}}, lost},
      {"another client holds the key", alone, {{delete_item, changed}, {read, taken}}, lost},
      {"a waiter has joined", alone, {{delete_item, changed}, {read, joined}, {append, left}}, released},
      {"a waiter has left", alone, {{delete_item, changed}, {read, still_alone}, {delete_item, done}}, released},
      {"a resent deletion", alone, {{delete_item, unknown}, {read, deleted}}, released},
      {"a resent deletion and a restart", alone, {{delete_item, unknown}, {read, restarted}}, lost},
      {"an unusable CAS id", alone,
       {{delete_item, changed}, {read, still_alone}, {delete_item, changed}, {read, still_alone},
        {delete_item, changed}, {read, still_alone}, {append, left}}, released},
      {"a known waiter", with_waiter, {{append, left}}, released},
      {"removed as expired", with_waiter, {{append, too_late}}, lost},
      {"the successor has finished", with_waiter, {{append, deleted}}, released},
      {"a full item", with_waiter, {{append, joined}, {rewrite, changed}, {append, joined}, {rewrite, done}}, released},
      {"checked", with_waiter, {{append_behind_read, joined}, {read_after_append, too_late}}, released, checked},
      {"checked, but broken", with_waiter, {{append_behind_read, taken}}, lost, checked},
      {"checked, but not executed", with_waiter,
       {{append_behind_read, joined}, {read_after_append, joined}, {append, left}}, released, checked},
      {"best-effort mode", with_waiter, {{read, joined}, {append, deleted}}, released, best_effort},
      {"best-effort mode, evicted", with_waiter, {{read, deleted}}, lost, best_effort}};
  // clang-format on
  for (const Case& row : cases) {
    EntryRemoval removal("A", row.record, {.id = 7}, row.terms);
    for (const Exchange& exchange : row.exchanges) {
      ASSERT_FALSE(removal.outcome()) << row.name;
      ASSERT_EQ(removal.step(), exchange.step) << row.name;
      respond(removal, exchange);
    }
    EXPECT_EQ(removal.outcome(), row.outcome) << row.name;
  }
}

TEST(EntryRemoval, GivesUpAfterManyConflicts) {
  const Record record = record_with({entry("A"), entry("B")});
  EntryRemoval removal("A", record, {}, {});
  int tries = 0;
  for (; !removal.outcome(); ++tries) {
    respond(removal, {append, showing(record.encode())});
    respond(removal, {rewrite, changed});
  }
  EXPECT_EQ(removal.outcome(), Release::unavailable);
  EXPECT_EQ(tries, max_acquire_or_release_tries);
}

}  // namespace
}  // namespace holder_fixture::entry_removal_test
