// What all commands share: usage, streams, and the way to memcached.
#include <gtest/gtest.h>

#include <fstream>
#include <ranges>
#include <string>
#include <string_view>
#include <vector>

#include "cli/cli_fixture.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/certificates.hpp"
#include "support/patient_client.hpp"
#include "support/sasl_server.hpp"

namespace all_commands_test {
namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

TEST_F(Cli, BadInputIsReportedInOneLineAndChangesNothing) {
  const std::vector<std::pair<Words, std::string>> cases{
      {{}, "missing command; the commands are: run, "},
      {{"run"}, "KEY"},
      {{"run", "job"}, "no command"},
      {{"run", "job", "--"}, "no command"},
      {{"run", "job", "echo", "hi"}, "unexpected arguments: echo hi; put the command after --"},
      {{"rn", "job", "--", "echo", "hi"}, "unknown command \"rn\"; the commands are: run, "},
      {{"--servers", "", "run", "job", "--", "true"}, "server"},
      {{"--password-file", "/etc/passwd", "list"}, "--sasl-user"},
      {{"servers", "move"}, "--to"},
      {{"run", "job", "--wait", "soon", "--", "true"}, "soon"},
      {{"run", "job", "--wait", "5x", "--", "true"}, "not a valid duration"},
      {{"run", "job", "--wait", "1e3s", "--", "true"}, "not a valid duration"},
      {{"run", "job", "--wait", "0x10", "--", "true"}, "not a valid duration"},
      {{"run", "-key", "--", "true"}, "--key="},
      {{"inspect", "-key"}, "--key="},
      {{"run", "job", "--lease", "-1s", "--", "true"}, "-1s"},
      {{"run", "job", "--lease", "0s", "--", "true"}, "--lease is 0 ms"},
      {{"run", "job", "--lease", "9000h", "--", "true"}, "--lease"},
      {{"run", "job", "--lease", "10s", "--max-hold", "5s", "--", "true"}, "--max-hold"},
      {{"run", "job", "--majority", "--max-hold", "0.4ms", "--", "true"}, "is 1 ms"},  // not 0
      {{"--scope"}, "--scope"},
      {{"run", "job", "--nowait", "--", "true"}, "--nowait; run has no such option"},
      {{"run", "job", "--exclusive", "--shared", "--", "true"}, "exclusive"},
      {{"run", "job", "--on-lost", "cry", "--", "true"}, "on-lost"},
      {{"run", "job", "--slots", "0", "--", "true"}, "slots"},
      {{"run", "job", "--slots", "1001", "--", "true"}, "slots"},
      {{"run", "job", "--slots", "2", "--shared", "--", "true"}, "slots"},
      {{"run", "job", "--at-least", "31d", "--lease", "1s", "--", "true"}, "--at-least"},
      {{"run", "job", "--also", "", "--", "true"}, "key"},
      {{"run", "job", "-E", "256", "--", "true"}, "conflict-exit-code"},
      {{"run", "job", "-E", "0256", "--", "true"}, "conflict-exit-code"},  // not octal
      {{"run", "job", "--slots", "01001", "--", "true"}, "slots"},
      {{"run", "job", "--shell", "true", "--", "true"}, "not both"},
      {{"run", "", "--", "true"}, "key is empty"},
      {{"inspect"}, "KEY"},
      {{"top", "--count", "0"}, "count"},
      {{"list", "--prefix", "a b"}, "prefix"},
      {{"list", "--sasl-user", "me"}, "--password-file"},
      {{"list", "--sasl-user", "me", "--password-file", "/no/file"}, "/no/file"},
      {{"list", "--servers", "a"}, "--servers"},  // given twice
  };
  for (const auto& [words, named] : cases) {
    const Ended ended = run(words);
    EXPECT_EQ(ended.status, 64) << named;
    EXPECT_TRUE(is_one_line(ended.errors)) << ended.errors;
    EXPECT_EQ(ended.errors.rfind("memcachedlock: ", 0), 0U) << ended.errors;
    EXPECT_EQ(ended.errors.find("memcachedlock: ", 1), std::string::npos) << ended.errors;
    EXPECT_NE(ended.errors.find(named), std::string::npos) << ended.errors;
    EXPECT_EQ(ended.output, "");
  }
  EXPECT_EQ(server.counted({"cmd_set"}), 0);
  const Ended nowhere = run_at("nowhere:0", {"list"});
  EXPECT_EQ(nowhere.status, 64);
  EXPECT_TRUE(is_one_line(nowhere.errors)) << nowhere.errors;
  EXPECT_NE(nowhere.errors.find("nowhere:0"), std::string::npos) << nowhere.errors;
}

TEST_F(Cli, RunHelpPointsToCommonOptionsAndDoesNotRequireTheKeyTwice) {
  const std::string help = run({"run", "--help"}).output;
  EXPECT_PRED_FORMAT2(testing::IsSubstring, "--servers", help);
  EXPECT_PRED_FORMAT2(testing::IsSubstring, "--scope", help);
  EXPECT_PRED_FORMAT2(testing::IsNotSubstring, "REQUIRED", help);
}

TEST_F(Cli, RunHelpShowsWhereTheCommandGoes) {
  EXPECT_PRED_FORMAT2(testing::IsSubstring,
                      "\nUsage: memcachedlock run [OPTIONS] KEY -- COMMAND [ARGUMENT...]\n",
                      run({"run", "--help"}).output);
}

TEST_F(Cli, HelpFits80ColumnsAndHidesParserDetails) {
  for (Words words : std::vector<Words>{{},
                                        {"run"},
                                        {"inspect"},
                                        {"list"},
                                        {"top"},
                                        {"break"},
                                        {"doctor"},
                                        {"servers"},
                                        {"servers", "show"},
                                        {"servers", "move"}}) {
    std::string usage = "Usage: memcachedlock ";
    for (const std::string& word : words) usage += word + ' ';
    words.emplace_back("--help");
    const std::string help = run(words).output;
    EXPECT_PRED_FORMAT2(testing::IsSubstring, usage + "[OPTIONS]", help);
    for (const auto row : std::views::split(help, '\n'))
      EXPECT_LE(row.size(), 80U) << std::string_view(row);
    for (const char* const detail : {"Excludes:", "INT in", ":{"})
      EXPECT_PRED_FORMAT2(testing::IsNotSubstring, detail, help);
  }
}

TEST_F(Cli, HelpAndVersionAreNoErrors) {
  for (const Words& words : {Words{"--help"}, Words{"run", "--help"}, Words{"--version"}}) {
    const Ended ended = run(words);
    EXPECT_EQ(ended.status, 0);
    EXPECT_NE(ended.output.find("memcachedlock"), std::string::npos);
    EXPECT_EQ(ended.errors, "");
  }
}

TEST_F(Terminal, ColourIsForTerminalsAlone) {
  shell.type("$P doctor; echo fir''st\n");
  ASSERT_TRUE(shell.says("first"));
  ASSERT_NE(shell.output().find("\x1b[33mwarning:"), std::string::npos) << shell.output();
  EXPECT_EQ(run({"doctor"}).output.find('\x1b'), std::string::npos);
  EXPECT_NE(run({"doctor", "--colour", "always"}).output.find('\x1b'), std::string::npos);
  const std::size_t before = shell.output().size();
  shell.type("$P doctor --colour never; NO_COLOR=1 $P doctor; echo do''ne\n");
  ASSERT_TRUE(shell.says("done"));
  EXPECT_EQ(shell.output().find("\x1b[33m", before), std::string::npos);
}

// Fault: a stream is full or closed. Promise: lost output is an error, and the command under `run`
// is not harmed.
TEST_F(Cli, StreamsThatTakeNothing) {
  const auto shell = [&](const std::string& text) {
    return Program({"sh", "-c", text},
                   {{"P", patient_program}, {"MEMCACHEDLOCK_SERVERS", server.address()}})
        .wait();
  };
  mcl::Lock lock(patient_client(server.address()), "held", {.timeout = 10min});
  lock.lock();
  for (const std::string words : {"list", "list --json", "list --names", "inspect held", "doctor",
                                  "top -n 1", "--help", "--version", "run --help"}) {
    EXPECT_EQ(shell("$P " + words + " >/dev/full").status, 74) << words;
    EXPECT_EQ(shell("$P " + words + " >&-").status, 74) << words;
    EXPECT_EQ(shell("$P " + words + " <&- 2>&- >" + file("out")).status,
              words == "doctor" ? 1 : 0)  // it warns of the recent start
        << words;
    EXPECT_NE(content(file("out")), "");
  }
  for (const char* const closed : {"2>/dev/full", "2>&-", "<&- >&- 2>&-"}) {
    EXPECT_EQ(shell(std::string("$P frobnicate ") + closed).status, 64);
    EXPECT_EQ(shell(std::string("$P run job --shell 'exit 9' ") + closed).status, 9);
    // `run` writes to standard error while the command runs, because the lock is lost.
    EXPECT_EQ(shell("$P run job --lease 1s --on-lost ignore --shell '" +
                    ("$P break job --yes; sleep 0.6; exit 9' " + std::string(closed)))
                  .status,
              9);
  }
  // A stream that is closed stays closed for the command, and is no file that `run` has opened.
  EXPECT_EQ(shell("$P run job --shell 'test ! -e /proc/self/fd/0 && echo closed' <&-").output,
            "closed\n");
  EXPECT_TRUE(lock.owns_lock());
}

TEST_F(Cli, AKeyMayBeginWithADash) {
  Program holder(line({"run", "--key=-job", "--shell", wait_for(file("never"))}));
  holder_of("--key=-job");
  EXPECT_EQ(Json::parse(run({"inspect", "--json", "--", "-job"}).output)["key"], "-job");
  EXPECT_EQ(run({"run", "--key=-job", "-w", "0.1", "-E", "3", "--", "true"}).status, 3);
  EXPECT_EQ(run({"break", "--key=-job", "--yes"}).status, 0);
}

TEST_F(Cli, SpeaksTlsByOptionsOrByTheEnvironment) {
  const Certificates certificates;
  const LocalServer secure(certificates.arguments());
  const mcl::TlsOptions tls = certificates.of_client();
  const auto with_options = [&](std::vector<std::string> words) {
    words.insert(words.begin(), {"--tls-ca", tls.ca_file, "--tls-cert", tls.certificate_file,
                                 "--tls-key", tls.key_file});
    return run_at(secure.address(), words);
  };
  EXPECT_EQ(with_options({"run", "job", "--at-least", "1h", "--", "true"}).status, 0);
  EXPECT_NE(with_options({"doctor"}).output.find("the server's certificate ends on 2"),
            std::string::npos);
  const Ended listed = Program({MEMCACHEDLOCK_PROGRAM, "--servers", secure.address(),
                                "--request-timeout", "1m", "list", "--names"},
                               {{"MEMCACHEDLOCK_TLS_CA", tls.ca_file},
                                {"MEMCACHEDLOCK_TLS_CERT", tls.certificate_file},
                                {"MEMCACHEDLOCK_TLS_KEY", tls.key_file}})
                           .wait();
  EXPECT_EQ(listed.output, "job\n") << listed.errors;
  const Ended unknown = run_at(secure.address(), {"--tls", "inspect", "job"});
  EXPECT_NE(unknown.errors.find("set --tls-ca to that CA's certificate"), std::string::npos)
      << unknown.errors;
  EXPECT_EQ(run_at(secure.address(), {"--tls-ca", "/no/file", "list"}).status, 64);
}

TEST_F(Cli, AServerThatDoesNotAnswerHasAStatusOfItsOwn) {
  const std::vector<Words> all{
      {"run", "job", "--", "echo", "ran"}, {"inspect", "job"}, {"list"}, {"break", "job", "--yes"}};
  const auto expect_unavailable = [&] {
    for (Words words : all) {
      words.insert(words.begin(), {"--request-timeout", "200ms"});
      const Ended on_terminal = Program(line(words), {}, Program::On::terminal).wait();
      EXPECT_EQ(on_terminal.status, 69) << words[2];
      EXPECT_NE(on_terminal.output.find(server.address()), std::string::npos);
      const Ended ended = run(words);
      EXPECT_EQ(ended.status, 69) << words[2];
      EXPECT_TRUE(is_one_line(ended.errors)) << ended.errors;
      EXPECT_NE(ended.errors.find(server.address()), std::string::npos) << ended.errors;
      EXPECT_EQ(ended.output, "");
    }
    const Ended doctor = run({"doctor", "--request-timeout", "200ms"});
    EXPECT_EQ(doctor.status, 2);
    EXPECT_NE(doctor.output.find("unavailable"), std::string::npos) << doctor.output;
  };
  server.pause();
  expect_unavailable();
  server.resume();
  server.stop();
  expect_unavailable();
}

TEST(CliSasl, LogsIn) {
  const SaslServer server;
  const TemporaryDirectory directory;
  const std::string password_file = directory.path() + "/password";
  const Words login{"--sasl-user", SaslServer::user, "--password-file", password_file};
  const auto run = [&](Words words, const Words& by, Program::On on) {
    words.insert(words.begin(), by.begin(), by.end());
    return Program(command_line(server.address(), words), {}, on).wait();
  };
  // The server ignores the text protocol, so each request in that protocol lasts until the limit.
  // Tries again if a stall has used up that limit.
  const auto refused = [&](Words words, Program::On on) {
    words.insert(words.begin(), {"--request-timeout", "300ms"});
    Ended ended;
    EXPECT_TRUE(eventually([&] { return (ended = run(words, login, on)).status != 69; }));
    EXPECT_EQ(ended.status, 78) << ended.output << ended.errors;
    return ended;
  };
  for (const auto on : {Program::On::pipes, Program::On::terminal}) {
    std::ofstream(password_file) << SaslServer::password << "\n";
    EXPECT_EQ(run({"run", "job", "--", "true"}, login, on).status, 0);
    EXPECT_EQ(run({"inspect", "job"}, login, on).status, 1);
    const Ended doctor = run({"doctor"}, login, on);
    EXPECT_NE(doctor.output.find("SASL"), std::string::npos) << doctor.output << doctor.errors;
    EXPECT_EQ(doctor.status, 1);               // it warns of eviction
    const Ended list = refused({"list"}, on);  // needs the text protocol
    EXPECT_TRUE(is_one_line(list.output + list.errors)) << list.output << list.errors;

    EXPECT_EQ(run({"run", "job", "--request-timeout", "200ms", "--", "true"}, {}, on).status, 69);
    std::ofstream(password_file) << "wrong\n";
    refused({"run", "job", "--", "true"}, on);
  }
  Program by_variable(
      command_line(server.address(), {"--sasl-user", SaslServer::user, "inspect", "job"}),
      {{"MEMCACHEDLOCK_PASSWORD", SaslServer::password}});
  EXPECT_EQ(by_variable.wait().status, 1);
}

TEST(CliServers, AreTakenFromTheEnvironment) {
  const LocalServer server;
  Program program({MEMCACHEDLOCK_PROGRAM, "doctor"}, {{"MEMCACHEDLOCK_SERVERS", server.address()}});
  EXPECT_NE(program.wait().output.find(server.address()), std::string::npos);
}

}  // namespace
}  // namespace all_commands_test
