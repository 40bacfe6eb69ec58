// When a holder may pass its lock or its entry to another thread.
#include "rules/handoff_decision.hpp"

#include "holder_fixture.hpp"

namespace holder_fixture::handoff_decision_test {
namespace {

constexpr Receiver alike{.lease = 10s, .may_reuse_entry = true, .has_holders_configuration = true};

template <class T>
Receiver alike_except(T Receiver::* field, std::type_identity_t<T> value) {
  Receiver receiver = alike;
  receiver.*field = value;
  return receiver;
}

enum class Allowed { nothing, handoff, reuse };

TEST(HandoffDecision, FollowsTheTable) {
  using enum Allowed;
  struct Case {
    const char* name;
    Allowed allowed;
    Receiver receiver = alike;
    std::vector<Entry> entries = {entry("A")};
    unsigned handoff_count = 0;
    std::chrono::milliseconds cohort_age = 0ms;
    std::chrono::milliseconds now = 1s;
    HeldLease lease = HeldLease::unexposed;
    bool has_unacked_write = false;
  };
  const std::vector<Entry> with_waiter{entry("A"), entry("B")};
  const std::vector<Entry> readers{entry_in_mode("A", unlimited), entry_in_mode("B", unlimited)};
  const std::vector<Case> cases{
      {"alone", reuse},
      {"a waiter", reuse, alike, with_waiter, 7, 49ms},
      {"a waiter after 8 handoffs", nothing, alike, with_waiter, 8},
      {"a waiter after 50 ms", nothing, alike, with_waiter, 0, 50ms},
      {.name = "alone after 8 handoffs", .allowed = handoff, .handoff_count = 8},
      {"a queued receiver", nothing, alike_except(&Receiver::is_queued_in_memcached, true)},
      {"another server", nothing, alike_except(&Receiver::can_use_holders_response, false)},
      {"another mode", nothing, alike_except(&Receiver::capacity, 3), with_waiter},
      {"a reader", nothing, alike_except(&Receiver::capacity, unlimited), readers},
      {"a named receiver", nothing, alike_except(&Receiver::has_named_owner, true), with_waiter},
      {"a named holder", nothing, alike, {entry("A", "n:job@host:1:1"), entry("B")}},
      {"a receiver that sees its lease", handoff, alike_except(&Receiver::may_reuse_entry, false)},
      {"another timeout", handoff, alike_except(&Receiver::has_holders_configuration, false)},
      {.name = "half of the lease is left", .allowed = reuse, .now = 5s},
      {.name = "less is left", .allowed = handoff, .now = 5'001ms},
      {.name = "an exposed lease", .allowed = handoff, .lease = HeldLease::exposed},
      {.name = "a write in flight", .allowed = handoff, .has_unacked_write = true}};
  for (const Case& row : cases) {
    HolderState holder = holder_in(record_with(row.entries));
    if (row.has_unacked_write) holder.note_write_sent();
    const auto now = at(row.now).local;
    const Cohort cohort{row.handoff_count, now - row.cohort_age};
    EXPECT_EQ(may_hand_off(holder, row.receiver, cohort, now), row.allowed != nothing) << row.name;
    EXPECT_EQ(may_reuse_holder_entry(holder, row.lease, row.receiver, cohort, now),
              row.allowed == reuse)
        << row.name;
  }
}

TEST(HandoffDecision, StartsANewCohortOnlyIfNobodyWaits) {
  const auto count_after = [](const Receiver& receiver, std::vector<Entry> entries) {
    return cohort_after_handoff({3}, receiver, record_with(std::move(entries))).handoff_count;
  };
  EXPECT_EQ(count_after(alike, {entry("A")}), 0U);
  EXPECT_EQ(count_after(alike, {entry("A"), entry("B")}), 4U);
  EXPECT_EQ(count_after(alike_except(&Receiver::may_reuse_entry, false), {entry("A")}), 4U);
}

}  // namespace
}  // namespace holder_fixture::handoff_decision_test
