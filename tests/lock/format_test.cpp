// The types that applications log can be formatted with std::format() and with fmt.
#include <gtest/gtest.h>

#include <format>
#include <memcachedlock/fmt.hpp>
#include <memcachedlock/memcachedlock.hpp>
#include <string>

namespace format_test {
namespace {

namespace mcl = memcachedlock;

void expect_text(const auto& value, const std::string& text) {
  EXPECT_EQ(std::format("{}", value), text);
  EXPECT_EQ(fmt::format("{}", value), text);
  const std::string padded = std::string(40 - text.size(), '*') + text;
  EXPECT_EQ(std::format("{:*>40}", value), padded);
  EXPECT_EQ(fmt::format("{:*>40}", value), padded);
}

TEST(Format, ShowsTokensKeysAndAddresses) {
  expect_text(mcl::FencingToken{1, 255}, "0000000000000001-00000000000000ff");
  expect_text(mcl::Key("prefix:", "", "{page}\n"), "{page}\\x0a");
  expect_text(mcl::ServerAddress{"::1", 11'211}, "[::1]:11211");
}

// The last value has the right name only if no name before it is missing.
TEST(Format, NamesTheLastValueOfEachEnum) {
  expect_text(mcl::Broken::changed, "changed");
  expect_text(mcl::ErrorCode::cancelled, "cancelled");
  expect_text(mcl::EventKind::warning, "warning");
  expect_text(mcl::GiveUp::overloaded, "overloaded");
  expect_text(mcl::GrantKind::late, "late");
  expect_text(mcl::LockType::zlock, "zlock");
  expect_text(mcl::Mode::shared, "shared");
  expect_text(mcl::Moved::already, "already");
  expect_text(mcl::MoveOptions::Part::finish, "finish");
  expect_text(mcl::MoveProgress::Step::finish, "finish");
  expect_text(mcl::OnUnavailable::retry, "retry");
  expect_text(mcl::Protocol::binary, "binary");
  expect_text(mcl::Release::unavailable, "unavailable");
  expect_text(mcl::RestartGuard::pause, "pause");
  expect_text(mcl::Transaction::outside, "outside");
  expect_text(mcl::WarningKind::degraded_quorum, "degraded_quorum");
  expect_text(mcl::WorkerState::failing, "failing");
  expect_text(static_cast<mcl::Release>(99), "unknown");
}

enum class Foreign { value };
static_assert(!std::formattable<Foreign, char>);

template <class Thrown, class... Arguments>
std::string code_of(const Arguments&... arguments) try {
  throw Thrown("text", arguments...);
} catch (const mcl::Error& error) {
  return std::format("{}", error.code());
}

TEST(ErrorCode, IdentifiesTheMostDerivedClass) {
  EXPECT_EQ(code_of<mcl::Error>(), "other");
  EXPECT_EQ(code_of<mcl::Unavailable>(), "unavailable");
  EXPECT_EQ(code_of<mcl::ServerError>(), "server_error");
  EXPECT_EQ(code_of<mcl::ServersDiffer>(std::string("a"), std::string("b")), "servers_differ");
  EXPECT_EQ(code_of<mcl::SlotsDiffer>(1, 2), "slots_differ");
  EXPECT_EQ(code_of<mcl::WouldDeadlock>(), "would_deadlock");
  EXPECT_EQ(code_of<mcl::LeaseLost>(), "lease_lost");
  EXPECT_EQ(code_of<mcl::InvalidKey>(), "invalid_key");
  EXPECT_EQ(code_of<mcl::InvalidServers>(), "invalid_servers");
  EXPECT_EQ(code_of<mcl::InvalidOption>(), "invalid_option");
  EXPECT_EQ(code_of<mcl::TimedOut>(), "timed_out");
  EXPECT_EQ(code_of<mcl::Overloaded>(), "overloaded");
  EXPECT_EQ(code_of<mcl::RestartGuardTimeout>(), "restart_guard_timeout");
  EXPECT_EQ(code_of<mcl::Cancelled>(), "cancelled");
}

}  // namespace
}  // namespace format_test
