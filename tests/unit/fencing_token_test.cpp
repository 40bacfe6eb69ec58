// FencingToken: its placeholders and its text.
#include "memcachedlock/fencing_token.hpp"

#include <gtest/gtest.h>

#include <random>
#include <string>

#include "support/contains.hpp"
#include "support/message_of.hpp"

namespace fencing_token_test {
namespace {

using memcachedlock::FencingToken;
using memcachedlock::InvalidOption;

TEST(FencingToken, IsFalseOnlyWithoutALock) {
  EXPECT_FALSE(FencingToken{});
  EXPECT_FALSE(FencingToken::not_held());
  EXPECT_TRUE(FencingToken::refused());
  EXPECT_TRUE(FencingToken::unsupported());
  EXPECT_TRUE((FencingToken{1, 0}));
  EXPECT_TRUE((FencingToken{1, 3}));
}

TEST(FencingToken, ParsesItsOwnString) {
  std::mt19937_64 random(1);
  const auto number = [&] {
    const auto bits = random();
    return bits >> random() % 64;
  };
  for (int round = 0; round < 10'000; ++round) {
    const FencingToken token{number(), number()};
    ASSERT_EQ(FencingToken::parse(token.to_string()), token);
  }
  EXPECT_EQ(FencingToken::parse("FFFFFFFFFFFFFFFF-000000000000002A"), (FencingToken{~0ULL, 42}));
}

TEST(FencingToken, RejectsAnyOtherString) {
  const std::string valid = FencingToken{1, 2}.to_string();
  for (std::size_t position = 0; position < valid.size(); ++position) {
    EXPECT_THROW((void)FencingToken::parse(valid.substr(0, position)), InvalidOption);
    for (const char wrong : {'g', 'x', '+', ' ', '\0', valid[position] == '-' ? '0' : '-'}) {
      std::string text = valid;
      text[position] = wrong;
      EXPECT_THROW((void)FencingToken::parse(text), InvalidOption) << text;
    }
  }
  EXPECT_TRUE(contains(message_of<InvalidOption>([&] { (void)FencingToken::parse(valid + '\n'); }),
                       "is not a fencing token"));
}

}  // namespace
}  // namespace fencing_token_test
