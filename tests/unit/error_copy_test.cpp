// Copies of errors, as std::expected stores them.
#include <gtest/gtest.h>

#include <expected>

#include "memcachedlock/error.hpp"

namespace error_copy_test {
namespace {

namespace mcl = memcachedlock;

/// Copies `original` into its base class `Base` in each way that an application might.
template <class Base>
void expect_copies_keep_code(const Base& original, mcl::ErrorCode code) {
  const std::expected<int, Base> stored = std::unexpected(original);
  Base assigned("another error");
  assigned = stored.error();
  for (const Base& copy : {stored.error(), assigned}) {
    EXPECT_EQ(copy.code(), code);
    EXPECT_STREQ(copy.what(), original.what());
    EXPECT_EQ(copy.key(), "key");
    EXPECT_EQ(copy.server(), "server");
  }
}

TEST(ErrorCopy, KeepsTheCode) {
  using enum mcl::ErrorCode;
  expect_copies_keep_code<mcl::Error>(mcl::Error("what", "key", "server"), other);
  expect_copies_keep_code<mcl::Error>(mcl::LeaseLost("what", "key", "server"), lease_lost);
  expect_copies_keep_code<mcl::Error>(mcl::FenceRejected("what", "key", "server"), lease_lost);
  expect_copies_keep_code<mcl::TimedOut>(mcl::Overloaded("what", "key", "server"), overloaded);
  expect_copies_keep_code<mcl::ServerError>(mcl::ServersDiffer("what", "a", "b", "key", "server"),
                                            servers_differ);
}

}  // namespace
}  // namespace error_copy_test
