// What a process knows of earlier holders of a key.
#include "waiting/key_stats.hpp"

#include <gtest/gtest.h>

namespace memcachedlock::detail {
namespace {

using namespace std::chrono_literals;

KeyStats& fresh() {
  static int number = 0;
  return KeyStats::of(Key("history:", "", std::to_string(++number)));
}

TEST(KeyStatistics, AreOneAKey) {
  EXPECT_EQ(&KeyStats::of(Key("p", "", "k")), &KeyStats::of(Key("p", "", "k")));
}

TEST(KeyStatistics, AverageHowLongItWasHeld) {
  KeyStats& history = fresh();
  EXPECT_EQ(history.hold(), HoldStatistics{});
  history.note_hold(100us);
  EXPECT_EQ(history.hold(), (HoldStatistics{100us, 0us}));
  history.note_hold(200us);
  EXPECT_EQ(history.hold(), (HoldStatistics{125us, 100us}));  // (3 * 100 + 200 + 3) / 4
  history.note_hold(126us);
  EXPECT_EQ(history.hold().usual, 126us);  // rounded up, or small rises would be lost
  EXPECT_LT(history.hold().deviation, 100us);
  history.note_hold(0us);
  EXPECT_GT(history.hold().usual, 0us);
  for (int i = 0; i < 100; ++i) history.note_hold(std::chrono::hours(100));
  EXPECT_LE(history.hold().usual, HoldStatistics::longest);
}

TEST(KeyStatistics, LearnFromRecords) {
  KeyStats& history = fresh();
  history.learn({30us, 3us});
  EXPECT_EQ(history.hold(), (HoldStatistics{30us, 3us}));
  history.learn({});  // a record without statistics
  EXPECT_EQ(history.hold(), (HoldStatistics{30us, 3us}));
}

TEST(KeyStatistics, RememberContention) {
  KeyStats& history = fresh();
  EXPECT_FALSE(history.contended());
  history.note_contention(3);
  EXPECT_TRUE(history.contended());
  EXPECT_EQ(history.waiters(), 3U);
  constexpr std::size_t item = 7;
  EXPECT_FALSE(history.others_wrote(item));
  history.note_others_wrote(item, true);
  EXPECT_TRUE(history.others_wrote(item));
  EXPECT_FALSE(history.others_wrote(item + 1));
  history.note_others_wrote(item, false);
  EXPECT_FALSE(history.others_wrote(item));
}

TEST(KeyStatistics, KnowOnlyItemsThatWereLocks) {
  constexpr std::size_t item = 7;
  KeyStats& history = fresh();
  EXPECT_FALSE(history.knows(item));
  history.note_room(item, 3);
  history.note_item(item, true);
  EXPECT_TRUE(history.knows(item));
  EXPECT_TRUE(history.had_room_for(item, 3));
  EXPECT_FALSE(history.had_room_for(item, 2));
  EXPECT_FALSE(history.knows(item + 1));
  history.note_item(item, false);
  EXPECT_FALSE(history.had_room_for(item, 3));
}

TEST(KeyStatistics, KnowWhetherAThreadAsks) {
  KeyStats& history = fresh();
  EXPECT_FALSE(history.has_request());
  history.note_request(true);
  EXPECT_TRUE(history.has_request());
  history.note_request(false);
  EXPECT_FALSE(history.has_request());
}

}  // namespace
}  // namespace memcachedlock::detail
