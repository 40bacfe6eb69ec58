// Which acquires may wait for which holders, and which hold the lock beside them.
#include "rules/lock_modes.hpp"

#include "holder_fixture.hpp"

namespace holder_fixture::lock_modes_test {
namespace {

using enum ModeConflict;

TEST(LockModes, FollowTheTable) {
  struct Case {
    const char* name;
    Entry holder;
    RequestedMode mode;
    ModeConflict conflict;
    bool can_join;
  };
  Entry unconfirmed = entry_in_mode("A", 3);
  unconfirmed.confirmed = false;
  const Entry named = entry("A", "n:job@host:1:1");
  const std::vector<Case> cases{
      {"two writers", entry("A"), {}, none, false},
      {"two readers", entry_in_mode("A", unlimited), {unlimited}, none, true},
      {"a writer behind a reader", entry_in_mode("A", unlimited), {}, none, false},
      {"a slot behind a writer", entry("A"), {3}, none, false},
      {"the same slots", entry_in_mode("A", 3), {3}, none, true},
      {"other slots", entry_in_mode("A", 3), {4}, slots, false},
      {"a reader beside slots", entry_in_mode("A", 3), {unlimited}, slots, false},
      {"an unconfirmed holder", unconfirmed, {4}, none, false},
      {"a majority acquire", entry("A"), {.is_majority = true}, majority, false},
      {"a majority holder", entry("A", "-@host:1:1!"), {}, majority, false},
      {"the same owner", named, {.owner = "n:job"}, none, true},
      {"another owner", named, {.owner = "n:other"}, none, false},
      {"the owner in another mode", named, {unlimited, false, "n:job"}, own_owner, false}};
  for (const Case& row : cases) {
    const Record record = record_with({row.holder});
    EXPECT_EQ(find_mode_conflict(record, row.mode), row.conflict) << row.name;
    EXPECT_EQ(can_join_holders(record, row.mode), row.can_join) << row.name;
  }
}

}  // namespace
}  // namespace holder_fixture::lock_modes_test
