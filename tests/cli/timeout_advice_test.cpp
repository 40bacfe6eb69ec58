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
  options.restart_window = 1500ms;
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
  std::string credentials;
  if (options.tls)
    credentials =
        " --tls-cert " + options.tls->certificate_file + " --tls-key " + options.tls->key_file;
  std::string command = MEMCACHEDLOCK_PROGRAM + arguments + credentials;
  for (const auto& [placeholder, text] :
       {std::pair<std::string, std::string>{"FULL_KEY", key}, {"FULL_SCOPE", scope}}) {
    if (const auto at = command.find(placeholder); at != std::string::npos)
      command.replace(at, placeholder.size(), mcl::detail::shell_quoted(text));
  }
  const Ended ended = Program({"sh", "-c", command}).wait();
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
  const std::string message = follow_advice(server, options, "key");
  EXPECT_TRUE(contains(message, "--best-effort"));
  EXPECT_TRUE(contains(message, "needs your credentials: --tls-cert, --tls-key"));
  EXPECT_FALSE(contains(message, options.tls->key_file));
  EXPECT_TRUE(contains(follow_advice(server, options, "other"), "--request-timeout 60000ms"));
  options.connect_timeout = 2min;
  EXPECT_TRUE(contains(follow_advice(server, options, "third"), "--request-timeout 120000ms"));
}

TEST(TimeoutAdvice, IsToInspectTheFullNameWhereListingMayFail) {
  const LocalServer server;
  const std::string text(300, 'x');
  // SASL requires the binary protocol.
  EXPECT_TRUE(contains(follow_advice(server, {.protocol = mcl::Protocol::binary}, text),
                       " inspect FULL_KEY"));
  EXPECT_TRUE(contains(follow_advice(server, {.best_effort = true}, "key", text), "FULL_SCOPE"));
}

TEST(TimeoutAdvice, QuotesServersAndOmitsTheCredentials) {
  const mcl::ClientOptions options{.sasl_user = "me", .sasl_password = "secret"};
  EXPECT_EQ(mcl::detail::suggest_command("[::1]:11211", options, "list", {"`", "`"}),
            "`memcachedlock --servers '[::1]:11211' list` (the tool also needs your credentials: "
            "--sasl-user, --password-file, or their environment variables)");
  EXPECT_EQ(mcl::detail::suggest_command("a:1", {.tls = mcl::TlsOptions{}}, "list"),
            "memcachedlock --servers a:1 --tls list");
}

}  // namespace
}  // namespace timeout_advice_test
