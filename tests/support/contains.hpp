// Assertions about messages, which show the whole message when they fail.
#pragma once

#include <gtest/gtest.h>

#include <string_view>

/// For EXPECT_TRUE and EXPECT_FALSE.
inline testing::AssertionResult contains(std::string_view text, std::string_view part) {
  return testing::AssertionResult(text.find(part) != std::string_view::npos) << text;
}
