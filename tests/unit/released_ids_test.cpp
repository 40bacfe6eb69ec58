// An acquire removes an entry that this process has released. So no other entry may be taken for
// one.
#include "entry/released_ids.hpp"

#include <gtest/gtest.h>

#include <algorithm>
#include <cstdint>
#include <functional>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "memcachedlock/lock_set.hpp"
#include "platform/process.hpp"

namespace {

using memcachedlock::detail::next_acquisition_id;
using memcachedlock::detail::note_released;
using memcachedlock::detail::was_released;

/// Ids of two processes that have the same hash on a machine with 32 bits.
std::pair<std::string, std::string> ids_that_look_alike() {
  std::unordered_map<std::uint32_t, std::string> seen;
  for (std::uint64_t process = 0;; ++process) {
    const std::string id = std::to_string(process * 0x9e3779b97f4a7c15U) + ".7";
    const auto [other, is_new] = seen.emplace(std::hash<std::string>{}(id), id);
    if (!is_new) return {other->second, id};
  }
}

class ReleasedIds : public testing::Test {
 protected:
  ReleasedIds() { memcachedlock::detail::allocate_released_id_ring(); }
};

TEST_F(ReleasedIds, AreNotMistakenForOthers) {
  const auto [ours, theirs] = ids_that_look_alike();
  note_released(ours);
  EXPECT_TRUE(was_released(ours));
  EXPECT_FALSE(was_released(theirs));
}

TEST_F(ReleasedIds, OfTheLargestSetAreAllRemembered) {
  std::vector<std::string> ids(memcachedlock::LockSet::max_keys);
  std::generate(ids.begin(), ids.end(), next_acquisition_id);
  EXPECT_TRUE(std::none_of(ids.begin(), ids.end(), was_released));
  std::for_each(ids.begin(), ids.end(), note_released);
  EXPECT_TRUE(std::all_of(ids.begin(), ids.end(), was_released));
}

// Promise: it does not matter how many acquires lie between two ids, as one lock may be held long.
TEST_F(ReleasedIds, AreNotReplacedByTheNextOne) {
  const std::string held_long = next_acquisition_id();
  for (int acquires = 0; acquires < 10'000; ++acquires) {
    note_released(held_long);
    note_released(next_acquisition_id());
    ASSERT_TRUE(was_released(held_long)) << acquires;
  }
}

}  // namespace
