// The memos that clients keep beside the server's item.
#include "wire/memo.hpp"

#include <gtest/gtest.h>

#include <random>

namespace memcachedlock::detail {
namespace {

TEST(Memos, AreReadAsTheyWereWritten) {
  std::mt19937_64 random(1);
  for (int round = 0; round < 1'000; ++round) {
    const Memo memo{random(), random() >> 24U};
    EXPECT_EQ(Memo::parse(memo.encode()), memo);
  }
}

TEST(Memos, OfOtherProgramsAreRefused) {
  for (const char* text : {"", "1", "mcl-note1 1", "mcl-note1 1 -2", "mcl-note1 1 2 3",
                           "mcl-note2 1 2", "mcl-note1 1 18446744073709551615"}) {
    EXPECT_FALSE(Memo::parse(text)) << text;
  }
}

}  // namespace
}  // namespace memcachedlock::detail
