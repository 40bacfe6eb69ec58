// What becomes of a test whose program is missing.
#include "support/need_program.hpp"

#include <gtest/gtest-spi.h>
#include <gtest/gtest.h>

#include <cstdlib>
#include <string_view>

#include "support/child.hpp"

namespace need_program_test {
namespace {

/// Runs in a child, because it changes the environment.
bool ends_as(testing::TestPartResult::Type expected, const char* ci) {
  return ended_well(in_child([&] {
    setenv("CI", ci, 1);
    testing::TestPartResultArray results;
    const testing::ScopedFakeTestPartResultReporter reporter(&results);
    try {
      need_program("sh");
      need_program("no-such-program");
    } catch (const testing::AssertionException&) {
      const testing::TestPartResult& result = results.GetTestPartResult(0);
      return result.type() == expected &&
             std::string_view(result.message()).find("no-such-program") != std::string_view::npos;
    }
    return false;
  }));
}

TEST(AMissingProgram, SkipsItsTestExceptInCi) {
  EXPECT_TRUE(ends_as(testing::TestPartResult::kSkip, ""));
  EXPECT_TRUE(ends_as(testing::TestPartResult::kFatalFailure, "true"));
}

}  // namespace
}  // namespace need_program_test
