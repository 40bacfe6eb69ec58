// Messages name the right cause, and the commands that they suggest work and do no harm.
#include <gtest/gtest.h>

#include <cstdlib>
#include <fstream>
#include <string>

#include "cli/cli_fixture.hpp"
#include "support/certificates.hpp"
#include "support/contains.hpp"

namespace advice_test {
namespace {

class Advice : public Cli {
 protected:
  /// Runs the first command that `message` suggests, which must name its servers.
  static Ended follow(const std::string& message, const std::string& options = "--yes --wait 2s") {
    const auto start = message.find(" --servers ");
    if (start == std::string::npos) return {.status = -1, .output = {}, .errors = message};
    const std::string arguments =
        message.substr(start, message.find_first_of(")\n", start) - start);
    return Program({"sh", "-c", patient_program + arguments + ' ' + options}).wait();
  }
  static int lock_at(const std::string& list) {
    return run_at(list, {"run", "job", "--", "true"}).status;
  }

  LocalServer second;
  LocalServer third;
  const std::string two = server.address() + ',' + second.address();
  const std::string three = two + ',' + third.address();
};

TEST_F(Advice, CheckingANewServerRecordsNoList) {
  EXPECT_FALSE(contains(run({"doctor"}).output, "memcachedlock "));
  EXPECT_EQ(server.get("memcachedlock:^server"), "");
}

TEST_F(Advice, KeepsThePrefix) {
  const std::string prefix = "--prefix=it's:";
  ASSERT_EQ(run({prefix, "run", "job", "--", "true"}).status, 0);
  const Ended begun = run({prefix, "servers", "move", "--to", two, "--yes", "--begin"});
  EXPECT_TRUE(contains(run({prefix, "servers", "show"}).output, "--prefix"));
  EXPECT_EQ(follow(begun.output).status, 0);
  EXPECT_TRUE(contains(run({prefix, "servers", "show"}).output, "all clients use"));
  EXPECT_EQ(server.get("memcachedlock:^server"), "");
}

TEST_F(Advice, NamesTheCredentialsAfterTheWholeCommand) {
  const Certificates certificates;
  const LocalServer staying(certificates.arguments());
  LocalServer leaving(certificates.arguments());
  const auto tls = certificates.of_client();
  const auto run_with_tls = [&](Words words) {
    words.insert(words.begin(), {"--tls", "--tls-ca", tls.ca_file, "--tls-cert",
                                 tls.certificate_file, "--tls-key", tls.key_file});
    return run_at(staying.address() + ',' + leaving.address(), words);
  };
  ASSERT_EQ(run_with_tls({"run", "job", "--", "true"}).status, 0);
  const Words begin{"servers", "move", "--to", staying.address(), "--yes", "--begin"};
  ASSERT_EQ(run_with_tls(begin).status, 0);

  leaving.stop();
  const std::string output = run_with_tls({"servers", "show"}).output;
  EXPECT_LT(output.find(" --gone " + leaving.address()), output.find("needs your credentials"))
      << output;
  EXPECT_TRUE(contains(output, "needs your credentials"));
}

TEST_F(Advice, AStrayListCanBeRepaired) {
  const std::string remedy = "restart only the servers that store it";
  const auto show = [&] { return run_at(two, {"servers", "show"}).output; };
  ASSERT_EQ(lock_at(second.address()), 0);
  EXPECT_TRUE(contains(show(), remedy));
  ASSERT_EQ(lock_at(server.address()), 0);
  EXPECT_TRUE(contains(show(), remedy));
  const Words move{"servers", "move", "--to", two, "--yes", "--wait", "2s"};
  EXPECT_TRUE(contains(run(move).errors, remedy));

  second.stop();
  second.start();
  EXPECT_EQ(run(move).status, 0);
  EXPECT_EQ(lock_at(two), 0);
  second.stop();
  EXPECT_FALSE(contains(show(), remedy));
}

TEST_F(Advice, OnlyFailedServersAreRemoved) {
  ASSERT_EQ(lock_at(three), 0);
  EXPECT_TRUE(contains(follow(run({"list"}).errors, "").output, "all clients use"));
  second.stop();
  EXPECT_FALSE(contains(run_at(two, {"doctor"}).output, "servers move"));
  EXPECT_FALSE(contains(run_at(second.address(), {"doctor"}).output, "servers move"));

  third.stop();
  const Ended begun = follow(run_at(three, {"doctor"}).output, "--yes --begin");
  const Ended finished = follow(begun.output);
  EXPECT_EQ(finished.status, 0) << begun.errors << finished.errors;
  EXPECT_EQ(lock_at(server.address()), 0);
}

TEST_F(Advice, AnUnfinishedChangeCanBeCompleted) {
  ASSERT_EQ(lock_at(server.address()), 0);
  ASSERT_EQ(run({"servers", "move", "--to", second.address(), "--yes", "--begin"}).status, 0);
  const Ended shown = run({"servers", "show"});
  EXPECT_EQ(follow(run({"servers", "move", "--to", three, "--yes"}).errors).status, 0);
  EXPECT_TRUE(contains(follow(shown.output).output, "already the current"));
  EXPECT_FALSE(contains(run({"servers", "show"}).output, "by mistake"));
}

TEST_F(Cli, AShellCommandThatLeavesProcessesRunningGetsAWarning) {
  const std::string warning = "left processes running";
  const std::string job =
      "sh -c 'while [ -d " + directory.path() + " ]; do sleep 0.1; done' >/dev/null 2>&1";
  for (const std::string& command : {job + " &", "exec setsid " + job}) {
    const Ended ended = run({"run", "job", "-c", command});
    EXPECT_EQ(ended.status, 0);
    EXPECT_TRUE(contains(ended.errors, warning));
  }
  for (const char* const command : {"sleep 0.1 & wait", "exec setsid -w sleep 0.1"})
    EXPECT_EQ(run({"run", "job", "-c", command}).errors, "");
  EXPECT_EQ(run({"run", "job", "--", "sh", "-c", job + " &"}).errors, "");

  Program lost(
      line({"run", "job", "--on-lost", "ignore", "--max-hold", "2s", "-c", job + " & read line"}),
      {}, Program::On::terminal);
  EXPECT_TRUE(lost.says("the lock"));
  lost.type("\n");
  EXPECT_FALSE(contains(lost.wait().output, warning));
}

TEST_F(Cli, ANestedRunCanWaitForASlotButNotForTheWholeSemaphore) {
  Program other(line({"run", "pool", "--slots", "2", "-c", "echo held; read line"}));
  ASSERT_TRUE(other.says("held"));
  const auto nested = [&](const std::string& options) {
    return run({"run", "pool", "--slots", "2", "-c",
                "timeout 60 " + patient_program + " --servers " + server.address() + " run pool " +
                    options + " -- true"});
  };
  EXPECT_EQ(nested("--exclusive").status, 64);
  EXPECT_EQ(nested("--shared").status, 76);  // Readers and slots cannot be mixed.
  const Ended for_slot = nested("--slots 2 --wait 50ms");
  EXPECT_EQ(for_slot.status, 1);
  EXPECT_FALSE(contains(for_slot.errors, "deadlock"));
}

TEST_F(Cli, AnUnusablePasswordFileIsExplained) {
  const auto error_for = [&](const std::string& path) {
    const Ended ended = run({"list", "--sasl-user", "me", "--password-file", path});
    EXPECT_EQ(ended.status, 64);
    return ended.errors;
  };
  EXPECT_TRUE(contains(error_for(directory.path()), "Is a directory"));
  EXPECT_TRUE(contains(error_for("/dev/zero"), "NUL byte"));
  EXPECT_TRUE(contains(error_for(file("password")), "No such file"));
  std::ofstream(file("password")).close();
  EXPECT_TRUE(contains(error_for(file("password")), "is empty"));
}

TEST_F(Cli, MessagesAccountForTheLeaseThatAtLeastImplies) {
  EXPECT_TRUE(
      contains(run({"run", "job", "--at-least", "30d", "--", "true"}).errors, "--at-least is"));
  EXPECT_FALSE(contains(run({"run", "--help"}).output, "30s)"));
}

TEST_F(Cli, SaslOnAUnixSocketIsExplained) {
  const auto inspect_with_credentials = [](const LocalServer& at) {
    return Program(command_line(at.address(), {"inspect", "job"}),
                   {{"MEMCACHEDLOCK_SASL_USER", "me"}, {"MEMCACHEDLOCK_PASSWORD", "secret"}})
        .wait();
  };
  std::ofstream(file("memcached.conf")) << "mech_list: plain\n";
  setenv("SASL_CONF_PATH", directory.path().c_str(), 1);
  const LocalServer with_sasl({"-S"}, LocalServer::Listen::unix_socket);
  unsetenv("SASL_CONF_PATH");
  const std::string cause = "does not support on a Unix socket";
  EXPECT_TRUE(contains(inspect_with_credentials(with_sasl).errors, cause));
  // A text protocol client learns the cause only after its command has timed out.
  EXPECT_TRUE(eventually([&] {
    return contains(
        run_at(with_sasl.address(), {"inspect", "job", "--request-timeout", "1s"}).errors, cause);
  }));
  EXPECT_EQ(inspect_with_credentials(LocalServer({}, LocalServer::Listen::unix_socket)).status, 1);
}

TEST_F(Cli, InspectMentionsScopesOnlyOnATerminal) {
  const auto on_terminal = [&](const Words& words) {
    return Program(line(words), {}, Program::On::terminal).wait().output;
  };
  EXPECT_TRUE(contains(on_terminal({"inspect", "job"}), "--scope"));
  EXPECT_FALSE(contains(on_terminal({"inspect", "job", "--scope", "shop"}), "--scope"));
  EXPECT_TRUE(contains(on_terminal({"inspect", "job", "--best-effort"}), "proxy"));
  EXPECT_FALSE(contains(on_terminal({"inspect", "job"}), "proxy"));
  EXPECT_FALSE(contains(run({"inspect", "job"}).errors, "--scope"));
}

TEST_F(Cli, TheRestartGuardIsAnOutageWhateverTheConflictStatus) {
  for (const char* const option : {"--no-wait", "--wait=100ms", "-nF"}) {
    for (const char* const mode : {"--strict", "--majority"}) {
      const Ended ended = run({"run", "job", mode, "--lease=1h", option, "-E", "0", "--", "false"});
      EXPECT_EQ(ended.status, 69) << option << ' ' << mode;
      EXPECT_TRUE(contains(ended.errors, "the restart guard ends in")) << ended.errors;
      EXPECT_TRUE(contains(ended.errors, "set a longer --wait")) << ended.errors;
    }
  }
}

TEST_F(Cli, ErrorsNameFlagsButQuoteUserTextUnchanged) {
  const std::string text = "build memcachedlock: \"test\" LockOptions::slots";
  const Ended slots = run({"run", text, "--slots=2", "-c",
                           patient_program + " --servers " + server.address() + " run '" + text +
                               "' --slots=3 --no-wait -- true"});
  EXPECT_TRUE(contains(slots.errors, '"' + text + '"')) << slots.errors;
  EXPECT_TRUE(contains(slots.errors, "set the same --slots")) << slots.errors;

  const std::string path = "/nonexistent/ClientOptions::tls";
  const Ended scope = run_at(path, {"run", "job", "--scope", text, "--no-wait", "--", "true"});
  EXPECT_TRUE(contains(scope.errors, path + " is unavailable")) << scope.errors;
  EXPECT_TRUE(contains(scope.errors, "(scope \"" + text + "\")")) << scope.errors;

  const Ended file = run({"--tls", "--tls-ca", path, "run", "job", "--", "true"});
  EXPECT_TRUE(contains(file.errors, '"' + path + '"')) << file.errors;
}

TEST_F(Cli, TheTimeoutOptionOfFlockIsAnErrorThatNamesBothMeanings) {
  for (const Words& words : {Words{"run", "job", "--timeout", "5", "--", "true"},
                             Words{"run", "--timeout", "5", "job", "--", "true"},
                             Words{"run", "job", "--timeout=5", "-c", "true"}}) {
    const Ended ended = run(words);
    EXPECT_EQ(ended.status, 64);
    EXPECT_TRUE(contains(ended.errors, "--wait to limit the wait, or --lease")) << ended.errors;
  }
}

}  // namespace
}  // namespace advice_test
