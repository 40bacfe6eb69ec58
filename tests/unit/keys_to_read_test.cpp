// Which keys a `gets` names, and which writes receive each item.
#include "connection/keys_to_read.hpp"

#include <gtest/gtest.h>

#include <algorithm>
#include <cstddef>
#include <set>
#include <string_view>
#include <vector>

namespace keys_to_read_test {
namespace {

namespace detail = memcachedlock::detail;

TEST(KeysToRead, ListsEachKeyOnceAndFindsAllOfItsWrites) {
  const std::vector<detail::ItemWrite> writes{{.key = "b"}, {.key = "a"}, {.key = "b"}};
  detail::KeysToRead keys(writes);
  keys.add("b");
  keys.add("only read");
  EXPECT_TRUE(std::ranges::equal(keys.all(), std::vector<std::string_view>{"b", "a", "only read"}));

  const auto expect_writes = [&](std::string_view key, const std::set<std::size_t>& expected) {
    std::set<std::size_t> found;
    EXPECT_TRUE(keys.for_each_write_of(key, [&](std::size_t index) { found.insert(index); }));
    EXPECT_EQ(found, expected) << key;
  };
  expect_writes("b", {0, 2});
  expect_writes("a", {1});
  expect_writes("only read", {});
  EXPECT_FALSE(keys.for_each_write_of("unknown", [](std::size_t /*index*/) { ADD_FAILURE(); }));
}

}  // namespace
}  // namespace keys_to_read_test
