// Key makes a valid key of memcached from any text.
#include <gtest/gtest.h>

#include <algorithm>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/key_name.hpp"
#include "memcachedlock/memcachedlock.hpp"

namespace mcl = memcachedlock;

namespace {

TEST(Keys, StayReadableWhereMemcachedTakesThem) {
  EXPECT_EQ(mcl::Key("p:", "", "/site/catalog").item(), "p:/site/catalog");
  EXPECT_EQ(mcl::Key("p:", "page", "1").item(), "p:page^1");
}

TEST(Keys, AnyTextIsAKeyAndNoTwoShareOne) {
  const std::string sha_of_a_b = mcl::Key("", "", "a b").item();
  const std::vector<std::string> texts{"a b",
                                       "a\r\nb",
                                       std::string("a\0b", 3),
                                       "a^b",
                                       "^epoch",
                                       "\xc3\xa9",
                                       "e",
                                       std::string(1 << 20, 'x'),
                                       std::string(251, 'x'),
                                       std::string(240, 'x'),
                                       sha_of_a_b};
  std::set<std::string> items{mcl::detail::metadata_item("")};
  std::size_t count = 1;
  for (const std::string& text : texts) {
    for (const std::string& scope : {std::string(), std::string("a"), std::string("a^b")}) {
      const std::string item = mcl::Key("", scope, text).item();
      EXPECT_LE(item.size(), 250U);
      EXPECT_EQ(item.find_first_of(std::string(" \r\n\0", 4)), std::string::npos);
      items.insert(item);
      ++count;
    }
  }
  EXPECT_EQ(items.size(), count);
  EXPECT_EQ(sha_of_a_b, "c8687a08aa5d6ed2044328fa6a697ab8e96dc34291e8c2034ae8c38e6fcc6d65");
}

// inspect() must accept each name that list_locks() shows. Some names come from the lock's record,
// because the item is named by a digest.
TEST(Keys, AreMeantAsTheyAreShown) {
  const std::string of_an_item(64, 'e');  // a text that looks like a digest is hashed too
  const std::vector<std::pair<std::string, std::string>> texts{
      {"job", ""},
      {"my job", "my job"},
      {"K\u00e4se", "K\u00e4se"},
      {"a^b", ""},
      {"tab\t", ""},
      {"no\xff UTF-8", ""},
      {"100% / 2", "100% / 2"},
      {of_an_item, of_an_item},
      {"\u200bjob", ""},
      {std::string(300, 'x'), std::string(300, 'x')},
      {std::string(500, 'x'), ""}};
  for (const auto& [text, noted] : texts) {
    for (const std::string scope : {"", "night", "at night"}) {
      const mcl::Key key("p:", scope, text);
      const std::string place = "n:a/b@host:1:2" + mcl::detail::lock_name_suffix(scope, key);
      const std::string name = mcl::detail::parse_key_name(place, "p:", key.item());
      // In these cases the record has the name only because of the scope.
      const bool is_by_scope =
          (text == "job" && scope == "at night") || (text == "a^b" && !scope.empty());
      const std::string& whole = is_by_scope ? text : noted;
      EXPECT_EQ(name, whole.empty() || scope.empty() ? whole : scope + "^" + whole);
      EXPECT_EQ(mcl::detail::parse_key_name(place, "p:", "p:other"), "");
      const std::string shown = name.empty() ? key.item().substr(2) : name;
      const auto meant = mcl::detail::candidate_keys("p:", "", shown);
      EXPECT_TRUE(std::any_of(meant.begin(), meant.end(), [&](const mcl::Key& one) {
        return one.item() == key.item();
      })) << shown;
    }
  }
  EXPECT_EQ(mcl::detail::candidate_keys("p:", "night", "job").size(), 1U);
}

TEST(Keys, InvisibleBytesAreShownInMessages) {
  EXPECT_EQ(mcl::Key("", "", "job\r").text(), "job\\x0d");
  EXPECT_EQ(mcl::Key("", "", "K\u00e4se\u200b").text(), "K\u00e4se\\xe2\\x80\\x8b");
  EXPECT_EQ(mcl::Key("", "", "\xff\xc3").text(), "\\xff\\xc3");
  EXPECT_EQ(mcl::Key("", "", std::string(79, 'x') + "\u00e4\u00e4").text(),
            std::string(79, 'x') + "...");
}

TEST(Keys, EmptyIsAnError) { EXPECT_THROW(mcl::Key("p", "s", ""), mcl::InvalidKey); }

}  // namespace
