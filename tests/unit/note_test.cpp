// The notes that clients keep beside the server's item.
#include "wire/note.hpp"

#include <gtest/gtest.h>

#include <random>

namespace memcachedlock::detail {
namespace {

TEST(Notes, AreReadAsTheyWereWritten) {
  std::mt19937_64 random(1);
  for (int round = 0; round < 1'000; ++round) {
    const Note note{random(), random() >> 24U};
    EXPECT_EQ(Note::parse(note.encode()), note);
  }
}

TEST(Notes, OfOtherProgramsAreRefused) {
  for (const char* text : {"", "1", "mcl-note1 1", "mcl-note1 1 -2", "mcl-note1 1 2 3",
                           "mcl-note2 1 2", "mcl-note1 1 18446744073709551615"}) {
    EXPECT_FALSE(Note::parse(text)) << text;
  }
}

}  // namespace
}  // namespace memcachedlock::detail
