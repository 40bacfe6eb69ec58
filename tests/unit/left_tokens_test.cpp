// An acquire removes an entry that this process has left. So no other entry may be taken for one.
#include "lock/left_tokens.hpp"

#include <gtest/gtest.h>

#include <algorithm>
#include <cstdint>
#include <functional>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/process.hpp"
#include "memcachedlock/lock_set.hpp"

namespace {

using memcachedlock::detail::next_token;
using memcachedlock::detail::note_left;
using memcachedlock::detail::was_left;

/// Ids of two processes that have the same hash on a machine with 32 bits.
std::pair<std::string, std::string> ids_that_look_alike() {
  std::unordered_map<std::uint32_t, std::string> seen;
  for (std::uint64_t process = 0;; ++process) {
    const std::string id = std::to_string(process * 0x9e3779b97f4a7c15U) + ".7";
    const auto [other, is_new] = seen.emplace(std::hash<std::string>{}(id), id);
    if (!is_new) return {other->second, id};
  }
}

class LeftTokens : public testing::Test {
 protected:
  LeftTokens() { memcachedlock::detail::prepare_left_tokens(); }
};

TEST_F(LeftTokens, AreNotMistakenForOthers) {
  const auto [ours, theirs] = ids_that_look_alike();
  note_left(ours);
  EXPECT_TRUE(was_left(ours));
  EXPECT_FALSE(was_left(theirs));
}

TEST_F(LeftTokens, OfTheLargestSetAreAllRemembered) {
  std::vector<std::string> ids(memcachedlock::LockSet::max_keys);
  std::generate(ids.begin(), ids.end(), next_token);
  EXPECT_TRUE(std::none_of(ids.begin(), ids.end(), was_left));
  std::for_each(ids.begin(), ids.end(), note_left);
  EXPECT_TRUE(std::all_of(ids.begin(), ids.end(), was_left));
}

// Promise: it does not matter how many acquires lie between two ids, as one lock may be held long.
TEST_F(LeftTokens, AreNotReplacedByTheNextOne) {
  const std::string held_long = next_token();
  for (int acquires = 0; acquires < 10'000; ++acquires) {
    note_left(held_long);
    note_left(next_token());
    ASSERT_TRUE(was_left(held_long)) << acquires;
  }
}

}  // namespace
