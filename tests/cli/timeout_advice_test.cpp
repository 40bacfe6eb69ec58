// The command that a TimedOut error suggests can be pasted into a shell, and shows the holder.
#include <gtest/gtest.h>

#include <algorithm>
#include <memcachedlock/memcachedlock.hpp>
#include <string>

#include "cli/cli_fixture.hpp"
#include "memcachedlock/detail/messages/tool_command.hpp"
#include "support/certificates.hpp"
#include "support/contains.hpp"
#include "support/message_of.hpp"

namespace timeout_advice_test {
namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

/// Lets a lock time out, checks that the suggested command names its holder, and returns the error.
std::string follow_advice(const LocalServer& server, mcl::ClientOptions options,
                          const std::string& key, const std::string& scope = {}) {
  options.connect_timeout = std::max(options.connect_timeout, 60'000ms);
  options.operation_timeout = 1min;
  const mcl::MemcachedClient client(server.address(), options);
  mcl::Lock holder(client, key, {.timeout = 5min, .scope = scope, .note = "the-holder"});
  std::jthread([&] { holder.lock(); }).join();
  mcl::Lock waiter(client, key, {.scope = scope, .max_wait = 10ms});
  std::string message;
  EXPECT_TRUE(eventually([&] {  // On a busy machine, the error can blame a slow server instead.
    message = message_of<mcl::TimedOut>([&] { waiter.lock(); });
    return message.find("find the holder") != std::string::npos;
  }));

  const auto start = message.find(" --servers ");
  const std::string arguments = message.substr(start, message.rfind('`') - start);
  const Ended ended = Program({"sh", "-c", MEMCACHEDLOCK_PROGRAM + arguments}).wait();
  EXPECT_TRUE(contains(ended.output, "the-holder")) << message << '\n' << ended.errors;
  return message;
}

TEST(TimeoutAdvice, QuotesTheKeyTheScopeAndThePrefix) {
  const LocalServer server;
  for (const char* const text :
       {"key", R"(it's $HOME; `exit` "*" \)", "-x", "--", "list", "[a,b]"}) {
    EXPECT_TRUE(contains(follow_advice(server, {}, text), " inspect "));
    EXPECT_TRUE(contains(follow_advice(server, {.prefix = "it's:"}, "key", text), " inspect "));
  }
}

TEST(TimeoutAdvice, IsToListANameThatCannotBePrinted) {
  const LocalServer server;
  for (const std::string& text : {std::string(300, 'x'), std::string("two\nlines")}) {
    EXPECT_TRUE(contains(follow_advice(server, {}, text), "shortened"));
    EXPECT_TRUE(contains(follow_advice(server, {}, "key", text), "shortened"));
  }
}

TEST(TimeoutAdvice, ConnectsLikeTheClient) {
  const Certificates certificates;
  const LocalServer server(certificates.arguments());
  mcl::ClientOptions options;
  options.tls = certificates.of_client();
  options.best_effort = true;
  EXPECT_TRUE(contains(follow_advice(server, options, "key"), "--best-effort"));
  EXPECT_TRUE(contains(follow_advice(server, options, "other"), "--request-timeout 60000ms"));
  options.connect_timeout = 2min;
  EXPECT_TRUE(contains(follow_advice(server, options, "third"), "--request-timeout 120000ms"));
}

TEST(TimeoutAdvice, QuotesServersAndOmitsThePassword) {
  EXPECT_EQ(
      mcl::detail::tool_command("[::1]:11211", {.sasl_user = "me", .sasl_password = "secret"}),
      "memcachedlock --servers '[::1]:11211' --sasl-user 'me'");
}

}  // namespace
}  // namespace timeout_advice_test
