// The memos that clients keep beside the server's item.
#include <gtest/gtest.h>

#include <random>

#include "wire/marker.hpp"

namespace memcachedlock::detail {
namespace {

TEST(Memos, AreReadAsTheyWereWritten) {
  std::mt19937_64 random(1);
  for (int round = 0; round < 1'000; ++round) {
    const MarkerValue memo{random(), random() >> 24U};
    EXPECT_EQ(MarkerValue::parse(memo.encode()), memo);
  }
}

TEST(Memos, OfOtherProgramsAreRefused) {
  for (const char* text : {"", "1", "mcl-note1 1", "mcl-note1 1 -2", "mcl-note1 1 2 3",
                           "mcl-note2 1 2", "mcl-note1 1 18446744073709551615"}) {
    EXPECT_FALSE(MarkerValue::parse(text)) << text;
  }
}

TEST(WaitMarks, AreReadAsTheyWereWritten) {
  std::mt19937_64 random(1);
  for (int round = 0; round < 1'000; ++round) {
    WaitEdge mark{std::string(static_cast<std::size_t>(1 + random() % 250), ' ')};
    for (char& byte : mark.item) byte = static_cast<char>('!' + random() % ('~' - '!' + 1));
    EXPECT_EQ(WaitEdge::parse(mark.encode()), mark);
  }
}

TEST(WaitMarks, OfOtherProgramsAreRefused) {
  for (const char* text : {"", "mcl-wait1", "mcl-wait1 ", "mcl-wait1 a b", "mcl-wait2 a"})
    EXPECT_FALSE(WaitEdge::parse(text)) << text;
}

TEST(WaitMarks, KeepTheirStoredFormat) {
  EXPECT_EQ(wait_edge_name("p:", "abc"),
            "p:^waits^ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
  EXPECT_EQ(WaitEdge{"p:key"}.encode(), "mcl-wait1 p:key");
}

}  // namespace
}  // namespace memcachedlock::detail
