// The program memcachedlock, as cron, shells and people use it.
#include <fcntl.h>
#include <gtest/gtest.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <csignal>
#include <cstdlib>
#include <ctime>
#include <deque>
#include <filesystem>
#include <fstream>
#include <map>
#include <memory>
#include <nlohmann/json.hpp>
#include <regex>
#include <set>
#include <sstream>
#include <stop_token>
#include <string>
#include <thread>
#include <vector>

#include "cli/cli_fixture.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/certificates.hpp"
#include "support/child.hpp"
#include "support/fault_proxy.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"
#include "support/program.hpp"
#include "support/queued.hpp"
#include "support/sasl_server.hpp"
#include "support/temporary_directory.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace {

TEST_F(Cli, RunPassesStatusStreamsAndTokenOn) {
  Program program(line({"run", "job", "--", "sh", "-c",
                        "read word; echo got $word $MEMCACHEDLOCK_TOKEN; echo bad >&2; exit 7"}));
  program.type("input\n");
  const Ended ended = program.wait();
  EXPECT_EQ(ended.status, 7);
  EXPECT_EQ(ended.errors, "bad\n");
  std::istringstream words(ended.output);
  std::string got;
  std::string input;
  std::string token;
  words >> got >> input >> token;
  EXPECT_EQ(input, "input");
  EXPECT_EQ(token.size(), 33U);
  EXPECT_EQ(run({"inspect", "job"}).status, 1);  // free again
}

TEST_F(Cli, TheCommandsOwnSignalIsPassedOn) {
  EXPECT_EQ(run({"run", "job", "--shell", "kill -TERM $$"}).status, 128 + SIGTERM);
  EXPECT_EQ(run({"run", "job", "--shell", "kill -KILL $$"}).status, 128 + SIGKILL);
  EXPECT_EQ(run({"inspect", "job"}).status, 1);
}

TEST_F(Cli, AFailedStartHasAShellsStatus) {
  const Ended missing = run({"run", "job", "--", "/no/such/program"});
  EXPECT_EQ(missing.status, 127);
  EXPECT_TRUE(is_one_line(missing.errors)) << missing.errors;
  const Ended plain = run({"run", "job", "--", "/etc/passwd"});
  EXPECT_EQ(plain.status, 126);
  EXPECT_TRUE(is_one_line(plain.errors)) << plain.errors;
  EXPECT_EQ(run({"inspect", "job"}).status, 1);
}

TEST_F(Cli, BadInputIsReportedInOneLineAndChangesNothing) {
  const std::vector<std::pair<Words, std::string>> cases{
      {{}, "a command is missing: run, "},
      {{"run"}, "KEY"},
      {{"run", "job"}, "no command"},
      {{"run", "job", "--"}, "no command"},
      {{"run", "job", "echo", "hi"}, "unexpected arguments: echo hi; put the command after --"},
      {{"rn", "job", "--", "echo", "hi"}, "unknown command \"rn\"; the commands are: run, "},
      {{"--servers", "", "run", "job", "--", "true"}, "server"},
      {{"--password-file", "/etc/passwd", "list"}, "--sasl-user"},
      {{"servers", "move"}, "--to"},
      {{"run", "job", "--wait", "soon", "--", "true"}, "soon"},
      {{"run", "job", "--wait", "5x", "--", "true"}, "no duration"},
      {{"run", "job", "--wait", "1e3s", "--", "true"}, "no duration"},
      {{"run", "job", "--wait", "0x10", "--", "true"}, "no duration"},
      {{"run", "-key", "--", "true"}, "--key="},
      {{"inspect", "-key"}, "--key="},
      {{"run", "job", "--lease", "-1s", "--", "true"}, "-1s"},
      {{"run", "job", "--lease", "0s", "--", "true"}, "--lease is 0 ms"},
      {{"run", "job", "--timeout", "9000h", "--", "true"}, "--lease"},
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

TEST_F(Cli, HelpAndVersionAreNoErrors) {
  for (const Words& words : {Words{"--help"}, Words{"run", "--help"}, Words{"--version"}}) {
    const Ended ended = run(words);
    EXPECT_EQ(ended.status, 0);
    EXPECT_NE(ended.output.find("memcachedlock"), std::string::npos);
    EXPECT_EQ(ended.errors, "");
  }
}

TEST_F(Cli, ATimeoutHasItsOwnExitStatus) {
  Program holder(line({"run", "job", "--shell", wait_for(file("go"))}));
  holder_of("job");
  EXPECT_EQ(run({"run", "job", "--no-wait", "--", "echo", "ran"}).status, 1);
  const Ended late = run({"run", "job", "--wait", "50ms", "-E", "9", "--", "echo", "ran"});
  EXPECT_EQ(late.status, 9);
  EXPECT_EQ(late.output, "");
  EXPECT_EQ(run({"run", "job", "--wait", "50ms", "--fair", "--", "echo", "ran"}).status, 1);
  EXPECT_TRUE(holder_of("job")["waiters"].empty());  // the waiter has left the queue

  Program next(line({"run", "job", "--wait", "1h", "--fair", "--", "echo", "ran"}));
  EXPECT_TRUE(eventually([&] { return holder_of("job")["waiters"].size() == 1; }));
  std::ofstream(file("go")) << "";
  EXPECT_EQ(holder.wait().status, 0);
  EXPECT_EQ(next.wait().output, "ran\n");
}

// The checks of util-linux for flock(1), except those of locks of descriptors (-u, a number as the
// file, --close) and of --fcntl.
TEST_F(Cli, HoldsAsFlockDoes) {
  Program holder(line(
      {"run", "job", "--shared", "--shell", "touch " + file("in") + "; " + wait_for(file("go"))}));
  ASSERT_TRUE(eventually([&] { return access(file("in").c_str(), F_OK) == 0; }));
  for (const Words& how : {Words{"--no-wait"}, Words{"--no-fork", "--no-wait"}}) {
    Words words{"run", "job", "--conflict-exit-code", "123"};
    words.insert(words.end(), how.begin(), how.end());
    words.insert(words.end(), {"--", "echo", "never"});
    const Ended ended = run(words);
    EXPECT_EQ(ended.status, 123);
    EXPECT_EQ(ended.output + ended.errors, "");
  }
  const Ended shared = run({"run", "job", "--shared", "--", "echo", "Have shared lock"});
  EXPECT_EQ(shared.status, 0);
  EXPECT_EQ(shared.output, "Have shared lock\n");
  Program waiter(line({"run", "job", "--wait", "1m", "-E", "5", "--", "echo", "After."}));
  EXPECT_TRUE(eventually([&] { return inspect("job")["waiters"].size() == 1; }));
  EXPECT_EQ(inspect("job")["mode"], "shared");
  std::ofstream(file("go")).put('\n');
  EXPECT_EQ(waiter.wait().output, "After.\n");
  EXPECT_EQ(holder.wait().status, 0);
}

TEST_F(Cli, AsManyRunAsThereAreSlots) {
  std::deque<Program> programs;
  for (int i = 0; i < 3; ++i) {
    programs.emplace_back(line({"run", "job", "--slots", "3", "--shell", wait_for(file("go"))}));
  }
  EXPECT_TRUE(eventually([&] {
    const Json found = inspect("job");
    return !found.is_null() && found["holders"].size() == 3 && found["slots"] == 3;
  }));
  EXPECT_NE(run({"inspect", "job"}).output.find("3 of 3 slots"), std::string::npos);
  EXPECT_EQ(run({"run", "job", "--slots", "3", "-n", "--", "true"}).status, 1);
  const Ended other = run({"run", "job", "--slots", "4", "--", "true"});
  EXPECT_EQ(other.status, 76);
  EXPECT_TRUE(is_one_line(other.errors)) << other.errors;
  std::ofstream(file("go")).put('\n');
  for (Program& program : programs) EXPECT_EQ(program.wait().status, 0);
}

TEST_F(Cli, SeveralKeysAreHeldTogether) {
  Program holder(
      line({"run", "one", "--also", "two", "--also", "three", "--shell",
            "echo $MEMCACHEDLOCK_TOKEN; echo $MEMCACHEDLOCK_TOKENS; " + wait_for(file("go"))}));
  holder_of("three");
  EXPECT_EQ(run({"run", "two", "-n", "--", "true"}).status, 1);
  EXPECT_EQ(run({"run", "zero", "--also", "one", "-n", "--", "true"}).status, 1);
  EXPECT_TRUE(becomes_free("zero"));
  std::ofstream(file("go")).put('\n');
  std::istringstream words(holder.wait().output);
  std::string token;
  std::vector<std::string> all(3);
  words >> token >> all[0] >> all[1] >> all[2];
  EXPECT_EQ(token, all[0]);
  EXPECT_EQ(std::set<std::string>(all.begin(), all.end()).size(), 3U);
  for (const char* key : {"one", "two", "three"}) EXPECT_EQ(run({"inspect", key}).status, 1);
}

// Promise: scripts that were written for flock(1) can use the same options.
TEST_F(Cli, OptionsOfFlockMeanTheSame) {
  for (const char* how : {"-x", "-e", "--exclusive"}) {
    EXPECT_EQ(run({"run", "job", how, "-c", "echo $0 alone"}).output, "/bin/sh alone\n") << how;
  }
  Program holder(line({"run", "job", "-s", "--lease", "1m", "--shell", wait_for(file("go"))}));
  EXPECT_EQ(holder_of("job")["timeout_ms"], 60'000);
  for (const char* how : {"-n", "--nb", "--nonblock"}) {
    EXPECT_EQ(run({"run", "job", "-x", how, "-E", "7", "--", "true"}).status, 7) << how;
    EXPECT_EQ(run({"run", "job", "-s", how, "--command", "exit 3"}).status, 3) << how;
  }
  std::ofstream(file("go")).put('\n');
}

// Fault: two hosts whose clocks differ by some seconds start the same short job. Promise: with
// --at-least the job runs once.
TEST_F(Cli, AShortJobIsNotDoneTwice) {
  const Words job{"run", "job", "--at-least", "20s", "-n", "-E", "0", "--", "echo", "done"};
  EXPECT_EQ(run(job).output, "done\n");
  const Ended again = run(job);
  EXPECT_EQ(again.output, "");
  EXPECT_EQ(again.status, 0);
  EXPECT_EQ(inspect("job")["state"], "reserved");
  // The minimum lock time may be longer than the default lease.
  EXPECT_EQ(run({"run", "other", "--at-least", "1m", "--", "true"}).status, 0);
  EXPECT_EQ(inspect("other")["timeout_ms"], 60'000);
}

// Promise: after a failure another host can run the job at once, unless --even-if-failed is given.
TEST_F(Cli, AJobThatHasFailedKeepsNobodyOut) {
  const auto begin = [&](const Words& options, const std::string& command) {
    Words words{"run", "job", "--no-wait", "--at-least", "20s"};
    words.insert(words.end(), options.begin(), options.end());
    words.insert(words.end(), {"--shell", command});
    return run(words).status;
  };
  EXPECT_EQ(begin({}, "exit 3"), 3);
  EXPECT_EQ(begin({}, "kill -SEGV $$"), 128 + SIGSEGV);
  EXPECT_EQ(begin({"--even-if-failed"}, "exit 3"), 3);
  EXPECT_EQ(begin({}, "exit 4"), 1);
}

TEST_F(Cli, ARunThatWouldWaitForItselfSaysSo) {
  const auto nested = [&](const Words& outer, const Words& inner) {
    Words words{"run", "job"};
    words.insert(words.end(), outer.begin(), outer.end());
    words.emplace_back("--");
    for (const std::string& word : line({"run"})) words.push_back(word);
    words.insert(words.end(), inner.begin(), inner.end());
    words.insert(words.end(), {"--", "echo", "in"});
    return run(words);
  };
  for (const Words& outer : {Words{}, Words{"--no-fork"}, Words{"--shared"}}) {
    const Ended ended = nested(outer, {"job"});
    EXPECT_EQ(ended.status, 64);
    EXPECT_EQ(ended.output, "");
    EXPECT_NE(ended.errors.find("would wait for itself"), std::string::npos) << ended.errors;
    EXPECT_TRUE(becomes_free("job"));
  }
  EXPECT_EQ(nested({}, {"other", "--also", "job"}).status, 64);
  // Without MEMCACHEDLOCK_HOLDERS, a run further inside does not notice that, and waits until its
  // limit.
  Words words{"other", "--", "env", "-u", "MEMCACHEDLOCK_HOLDERS"};
  for (const std::string& word : line({"run", "job", "--wait", "50ms", "-E", "5"})) {
    words.push_back(word);
  }
  EXPECT_EQ(nested({}, words).status, 5);
  // With it, a run that has a limit fails with the same status, but at once.
  words.erase(words.begin() + 2, words.begin() + 5);
  const Ended limited = nested({}, words);
  EXPECT_EQ(limited.status, 5);
  EXPECT_NE(limited.errors.find("would wait for itself"), std::string::npos) << limited.errors;

  EXPECT_EQ(nested({}, {"job", "--no-wait"}).status, 1);
  EXPECT_EQ(nested({"--shared"}, {"job", "--shared"}).output, "in\n");
  EXPECT_EQ(nested({"--slots", "2"}, {"job", "--slots", "2"}).output, "in\n");
  EXPECT_EQ(nested({}, {"job", "--scope", "other"}).output, "in\n");
  EXPECT_EQ(nested({"--prefix", "other:"}, {"job"}).output, "in\n");
  const LocalServer elsewhere;
  Words outer{"run", "job", "--"};
  for (const std::string& word : line({"run", "job", "--", "echo", "in"})) outer.push_back(word);
  EXPECT_EQ(run_at(elsewhere.address(), outer).output, "in\n");
}

// Fault: a job leaves a process in the background, which runs the same job later. Promise: that
// waits for other holders, because the job's own lock is free again.
TEST_F(Cli, ARunUnderALockThatIsFreeAgainWaitsForOthers) {
  std::string again;
  for (const std::string& word : line({"run", "job", "--wait", "50ms", "-E", "5", "--", "true"})) {
    again += word + ' ';
  }
  EXPECT_EQ(run({"run", "job", "--shell",
                 "(" + wait_for(file("go")) + "; " + again + "; echo $? >" + file("new") + "; mv " +
                     file("new") + " " + file("status") + ") >/dev/null 2>&1 &"})
                .status,
            0);
  mcl::Lock lock(patient_client(server.address()), "job");
  lock.lock();
  std::ofstream(file("go")).put('\n');
  EXPECT_TRUE(eventually([&] { return !content(file("status")).empty(); }));
  EXPECT_EQ(content(file("status")), "5\n");
}

TEST_F(Cli, VerboseReportsHowLongItTook) {
  const Ended ended = run({"run", "job", "--verbose", "--", "true"});
  EXPECT_TRUE(std::regex_match(
      ended.errors,
      std::regex("memcachedlock: getting the lock \"job\" took [0-9.]+ s; token \\S+\n"
                 "memcachedlock: executing true\n"
                 "memcachedlock: the lock \"job\" is released\n")))
      << ended.errors;
  Program holder(line({"run", "job", "--shell", wait_for(file("go"))}));
  holder_of("job");
  EXPECT_NE(run({"run", "job", "--verbose", "-n", "--", "true"}).errors.find("could not get "),
            std::string::npos);
  std::ofstream(file("go")).put('\n');
}

TEST_F(Cli, WithoutAForkTheCommandIsTheProcess) {
  Program program(line({"run", "job", "--no-fork", "--shell",
                        "echo $$ $MEMCACHEDLOCK_TOKEN; " + wait_for(file("go")) + "; exit 7"}));
  holder_of("job");
  EXPECT_EQ(run({"run", "job", "-n", "--", "true"}).status, 1);
  const pid_t pid = program.pid();
  std::ofstream(file("go")).put('\n');
  const Ended ended = program.wait();
  EXPECT_EQ(ended.status, 7);
  std::istringstream words(ended.output);
  pid_t reported_pid = 0;
  std::string token;
  words >> reported_pid >> token;
  EXPECT_EQ(reported_pid, pid);
  EXPECT_EQ(token.size(), 33U);
  EXPECT_TRUE(becomes_free("job"));
}

TEST_F(Cli, WithoutAForkItsDeathFreesTheLockAndALossEndsIt) {
  Program killed(line({"run", "job", "--no-fork", "--", "sleep", "1000"}));
  holder_of("job");
  kill(killed.pid(), SIGKILL);
  killed.wait();
  EXPECT_TRUE(becomes_free("job"));
  Program lost(
      line({"run", "job", "--no-fork", "--timeout", "3s", "--shell", "echo up; exec sleep 1000"}));
  ASSERT_TRUE(lost.says("up"));
  (void)server.ask("delete memcachedlock:job\r\n");
  EXPECT_EQ(lost.wait().status, 128 + SIGTERM);
}

TEST_F(Cli, NoForkFreesKeysAfterAFailedAcquire) {
  Program holder(line({"run", "b", "--shell", wait_for(file("go"))}));
  holder_of("b");
  for (int round = 0; round < 5; ++round) {
    EXPECT_EQ(run({"run", "a", "--also", "b", "--also", "c", "-F", "-n", "--", "true"}).status, 1);
    EXPECT_TRUE(becomes_free("a") && becomes_free("c"));
  }
  std::ofstream(file("go")).put('\n');
}

TEST_F(Cli, NestedRunsHaveTheirOwnTokens) {
  const std::string inner = patient_program + " --servers " + server.address() +
                            " run c --shell 'echo ${MEMCACHEDLOCK_TOKENS-none}'";
  const Ended ended = run({"run", "a", "--also", "b", "--shell", inner});
  EXPECT_EQ(ended.output, "none\n") << ended.errors;
}

// Fault: standard error is full, and nobody reads it. Promise: a loss ends the command all the
// same.
TEST_F(Cli, ALossEndsTheCommandThoughNobodyReadsOfIt) {
  const std::string pipe = file("full");
  ASSERT_EQ(mkfifo(pipe.c_str(), 0600), 0);
  const int reader = open(pipe.c_str(), O_RDONLY | O_NONBLOCK | O_CLOEXEC);
  const int writer = open(pipe.c_str(), O_WRONLY | O_NONBLOCK | O_CLOEXEC);
  while (write(writer, "x", 1) == 1) {
  }
  close(writer);
  Program program({"/bin/sh", "-c",
                   "exec " + patient_program + " --servers " + server.address() +
                       " run job --timeout 3s --on-lost kill --shell 'echo up; sleep 1000' 2>" +
                       pipe});
  ASSERT_TRUE(program.says("up"));
  (void)server.ask("delete memcachedlock:job\r\n");
  EXPECT_EQ(program.wait().status, 75);
  close(reader);
}

TEST_F(Cli, NoForkIsNotForTheFirstProcess) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root";
  Words words{"unshare", "--pid", "--fork", "--kill-child"};
  for (const std::string& word : line({"run", "job", "-F", "--", "true"})) words.push_back(word);
  const Ended ended = Program(words).wait();
  EXPECT_EQ(ended.status, 64);
  EXPECT_NE(ended.errors.find("adopts"), std::string::npos) << ended.errors;
}

TEST_F(Cli, WithoutAForkErrorsAreTheSame) {
  EXPECT_EQ(run({"run", "job", "-F", "--", "/no/such/program"}).status, 127);
  EXPECT_TRUE(becomes_free("job"));
  EXPECT_EQ(run({"run", "job", "-F", "--slots", "0", "--", "true"}).status, 64);
  Program waits(line({"run", "job", "--shell", wait_for(file("go"))}));
  holder_of("job");
  Program waiter(line({"run", "job", "-F", "--", "true"}));
  EXPECT_TRUE(eventually([&] { return inspect("job")["waiters"].size() == 1; }));
  kill(waiter.pid(), SIGTERM);
  waiter.wait();
  EXPECT_TRUE(eventually([&] { return inspect("job")["waiters"].empty(); }));
  std::ofstream(file("go")).put('\n');
  waits.wait();
  server.stop();
  const Ended away = run({"run", "job", "-F", "--", "true"});
  EXPECT_EQ(away.status, 69);
  EXPECT_TRUE(is_one_line(away.errors)) << away.errors;
}

TEST_F(Cli, NoForkEndsTheCommandWithItsHolder) {
  Program waits(line({"run", "job", "-F", "--lease", "1h", "--shell", wait_for(file("never"))}));
  const pid_t holder = holder_of("job")["holders"][0]["pid"];
  // The holder's command line does not have the words of the command, so a search for these does
  // not find the holder.
  std::ifstream words("/proc/" + std::to_string(holder) + "/cmdline");
  const std::string found(std::istreambuf_iterator<char>(words), {});
  EXPECT_EQ(found.find("never"), std::string::npos) << found;
  kill(holder, SIGTERM);
  EXPECT_EQ(waits.wait().status, 128 + SIGTERM);
  EXPECT_TRUE(becomes_free("job"));
}

// Fault: a waiting process is stopped, as by ^Z. Promise: other clients get the lock, and the
// stopped one gets it when it goes on.
TEST_F(Cli, NoForkSkipsAStoppedWaiter) {
  Program holder(line({"run", "job", "--shell", wait_for(file("go"))}));
  holder_of("job");
  Program stopped(line({"run", "job", "-F", "--", "echo", "mine"}));
  EXPECT_TRUE(eventually([&] { return inspect("job")["waiters"].size() == 1; }));
  kill(stopped.pid(), SIGSTOP);
  EXPECT_EQ(waitpid(stopped.pid(), nullptr, WUNTRACED), stopped.pid());
  std::ofstream(file("go")).put('\n');
  holder.wait();
  EXPECT_EQ(run({"run", "job", "--", "echo", "another"}).output, "another\n");
  kill(stopped.pid(), SIGCONT);
  EXPECT_EQ(stopped.wait().output, "mine\n");
}

// Fault: memcached hangs when the lease is to be renewed, and goes on before the lease ends.
// Promise: the command is not disturbed.
TEST_F(Cli, AServerThatIsBackInTimeIsNotNoticed) {
  FaultProxy proxy(server.port());
  const std::string script = "echo up; " + wait_for(file("go")) + "; echo done";
  Program program(
      command_line(proxy.address(), {"run", "job", "--timeout", "6s", "--shell", script}));
  ASSERT_TRUE(program.says("up"));
  server.pause();
  proxy.arm({});
  EXPECT_TRUE(eventually([&] { return proxy.requested() > 0; }));
  server.resume();
  std::ofstream(file("go")).put('\n');
  const Ended ended = program.wait();
  EXPECT_EQ(ended.status, 0);
  EXPECT_EQ(ended.output, "up\ndone\n");
  EXPECT_EQ(ended.errors, "");
}

// Fault: one of three servers hangs while a command runs with --majority. Promise: the command
// keeps its lock, and `inspect` shows it. Readers share the lock.
TEST_F(Cli, AMajorityOutlivesAServer) {
  std::array<LocalServer, 2> others;
  const std::string all = server.address() + "," + others[0].address() + "," + others[1].address();
  for (LocalServer* const one : {&server, &others[0], &others[1]}) {
    // Makes the server's memory look old, because the restart guard waits after a start.
    ASSERT_TRUE(mcl::Lock(patient_client(all), "first").try_lock());
    std::string item = one->get("memcachedlock:^server");
    item = std::regex_replace(item, std::regex("^((\\S+ ){4})\\S+"), "$011");
    one->ask("set memcachedlock:^server 0 0 " + std::to_string(item.size()) + "\r\n" + item);
  }
  const std::string script = "echo $MEMCACHEDLOCK_TOKENS; " + wait_for(file("go")) + "; echo done";
  // Each command with this limit is tried again, or waits, if a server that runs is too slow.
  const auto command = [&](Words words) {
    words.insert(words.begin(), {"--request-timeout", "500ms"});
    return command_line(all, words);
  };
  const Words again{"run", "job", "--majority", "--lease", "20s", "--no-wait", "--", "true"};
  Program program(
      command({"run", "job", "--majority", "--lease", "20s", "-w", "1m", "-c", script}));
  ASSERT_TRUE(program.says(" ")) << "tokens of several servers";
  for (LocalServer* const lost : {&server, &others[0], &others[1]}) {
    lost->pause();
    EXPECT_TRUE(eventually([&] { return Program(command(again)).wait().status == 1; }));
    EXPECT_TRUE(eventually([&] {
      return Program(command({"inspect", "job"})).wait().status == 0;
    }));
    lost->resume();
  }
  std::ofstream(file("go")).put('\n');
  EXPECT_EQ(program.wait().status, 0);
  EXPECT_TRUE(eventually([&] { return Program(command(again)).wait().status == 0; }));

  const auto reader = [&](const std::string& work) {
    return command_line(all,
                        {"run", "job", "--majority", "--shared", "--lease", "20s", "-c", work});
  };
  Program reading(reader("echo reading; " + wait_for(file("read"))));
  ASSERT_TRUE(reading.says("reading"));
  EXPECT_EQ(Program(reader("true")).wait().status, 0);
  EXPECT_TRUE(eventually([&] { return Program(command(again)).wait().status == 1; }));
  std::ofstream(file("read")).put('\n');
  EXPECT_EQ(reading.wait().status, 0);
}

TEST_F(Cli, EightAtATimeLoseNoneOfTwoHundredIncrements) {
  std::ofstream(file("count")) << 0;
  const std::string increment =
      "read n <" + file("count") + "; sleep 0.001; echo $((n + 1)) >" + file("count");
  std::vector<pid_t> workers;
  for (int worker = 0; worker < 8; ++worker) {
    workers.push_back(in_child([&] {
      for (int i = 0; i < 25; ++i) {
        if (run({"run", "count", "--shell", increment}).status != 0) return false;
      }
      return true;
    }));
  }
  for (const pid_t worker : workers) EXPECT_TRUE(ended_well(worker));
  EXPECT_EQ(content(file("count")), "200\n");
}

TEST_F(Cli, TheLeaseIsRenewedWhileTheCommandRuns) {
  Program holder(line({"run", "job", "--lease", "5s", "--shell", wait_for(file("go"))}));
  const Json first = holder_of("job");
  EXPECT_TRUE(eventually([&] {
    const Json found = inspect("job");
    return !found.is_null() && found["held_for_ms"] > 5'500;
  }));
  EXPECT_EQ(holder_of("job")["token"], first["token"]);
  std::ofstream(file("go")) << "";
  const Ended ended = holder.wait();
  EXPECT_EQ(ended.status, 0) << ended.errors;
}

TEST_F(Cli, ALostLockEndsTheCommand) {
  const std::string script = "trap 'echo term; exit 0' TERM; echo up; " + wait_for(file("never"));
  Program program(line({"run", "job", "--timeout", "3s", "--shell", script}));
  ASSERT_TRUE(program.says("up"));
  EXPECT_EQ(run({"break", "job", "--yes"}).status, 0);
  const Ended ended = program.wait();
  EXPECT_EQ(ended.status, 75);
  EXPECT_NE(ended.output.find("term"), std::string::npos);
  EXPECT_NE(ended.errors.find("\"job\" was lost"), std::string::npos) << ended.errors;
}

TEST_F(Cli, ACommandIsKilledAfterTheGrace) {
  const std::string script = "trap '' TERM; echo up; " + wait_for(file("never"));
  Program program(line({"run", "job", "--timeout", "3s", "--grace", "100ms", "--shell", script}));
  ASSERT_TRUE(program.says("up"));
  EXPECT_EQ(run({"break", "job", "--yes"}).status, 0);
  EXPECT_EQ(program.wait().status, 75);
}

TEST_F(Cli, ALostLockMayKillAtOnceOrBeIgnored) {
  const std::string script =
      "trap 'echo term' TERM; echo up; " + wait_for(file("go")) + "; echo done; exit 3";
  Program killed(line(
      {"run", "one", "--timeout", "3s", "--on-lost", "kill", "--grace", "1h", "--shell", script}));
  Program ignored(
      line({"run", "two", "--timeout", "3s", "--on-lost", "ignore", "--shell", script}));
  ASSERT_TRUE(killed.says("up"));
  ASSERT_TRUE(ignored.says("up"));
  EXPECT_EQ(run({"break", "one", "--yes"}).status, 0);
  EXPECT_EQ(run({"break", "two", "--yes"}).status, 0);
  const Ended one = killed.wait();
  EXPECT_EQ(one.status, 75);
  EXPECT_EQ(one.output, "up\n");
  std::ofstream(file("go")) << "";
  const Ended two = ignored.wait();
  EXPECT_EQ(two.status, 3);
  EXPECT_EQ(two.output, "up\ndone\n");
  EXPECT_TRUE(is_one_line(two.errors)) << two.errors;
}

TEST_F(Cli, ASignalIsPassedOnToAllThatTheCommandHasStarted) {
  const std::string script =
      "trap 'wait; exit 5' TERM; (trap 'echo child; exit 0' TERM; echo up; " +
      wait_for(file("never")) + ") & wait";
  Program program(line({"run", "job", "--shell", script}));
  ASSERT_TRUE(program.says("up"));
  program.signal(SIGTERM);
  const Ended ended = program.wait();
  EXPECT_EQ(ended.status, 5);
  EXPECT_NE(ended.output.find("child"), std::string::npos);
  EXPECT_EQ(run({"inspect", "job"}).status, 1);
}

TEST_F(Cli, NothingIsLeftBehindWhenItIsKilled) {
  Program program(line(
      {"run", "job", "--shell", "sh -c 'echo $$ $PPID; " + wait_for(file("never")) + "'; true"}));
  ASSERT_TRUE(program.says("\n"));
  pid_t inner = 0;
  pid_t outer = 0;
  std::istringstream(program.output()) >> inner >> outer;
  ASSERT_EQ(kill(inner, 0), 0);
  program.signal(SIGKILL);
  EXPECT_EQ(program.wait().status, 128 + SIGKILL);
  EXPECT_TRUE(eventually([&] { return kill(inner, 0) != 0 && errno == ESRCH; }));
  EXPECT_TRUE(eventually([&] { return kill(outer, 0) != 0 && errno == ESRCH; }));
  EXPECT_TRUE(becomes_free("job"));
}

// Fault: `run` is killed by SIGKILL. Promise: its guard process kills the command, and then frees
// the lock long before the lease ends.
TEST_F(Cli, AKilledRunFreesItsLock) {
  for (const auto on : {Program::On::pipes, Program::On::terminal}) {
    Program program(line({"run", "job", "--also", "other job", "--lease", "1h", "--shell",
                          "echo up; " + wait_for(file("never"))}),
                    {}, on);
    ASSERT_TRUE(program.says("up"));
    program.signal(SIGKILL);
    EXPECT_EQ(program.wait().status, 128 + SIGKILL);
    EXPECT_TRUE(becomes_free("job"));
    EXPECT_TRUE(becomes_free("other job"));
  }
  // With --at-least and --even-if-failed, the key stays locked.
  Program program(line({"run", "job", "--at-least", "1h", "--even-if-failed", "--shell",
                        "echo $$; " + wait_for(file("never"))}));
  ASSERT_TRUE(program.says("\n"));
  const pid_t command = std::stoi(program.output());
  program.signal(SIGKILL);
  program.wait();
  EXPECT_TRUE(eventually([&] { return kill(command, 0) != 0; }));
  EXPECT_EQ(run({"run", "job", "--no-wait", "--", "true"}).status, 1);
}

TEST_F(Cli, AnInterruptedRunLeavesTheQueue) {
  Program holder(line({"run", "job", "--shell", wait_for(file("never"))}));
  holder_of("job");
  Program waiter(line({"run", "job", "--fair", "--", "true"}));
  EXPECT_TRUE(eventually([&] { return holder_of("job")["waiters"].size() == 1; }));
  waiter.signal(SIGINT);
  EXPECT_EQ(waiter.wait().status, 128 + SIGINT);
  EXPECT_TRUE(holder_of("job")["waiters"].empty());
}

/// A shell with job control on a terminal, where commands are typed.
class Terminal : public Cli {
 protected:
  Terminal()
      : shell({"bash", "--norc", "--noprofile", "-i"},
              {{"MEMCACHEDLOCK_SERVERS", server.address()},
               {"PS1", "$ "},
               {"P", patient_program},
               {"TERM", "xterm"}},
              Program::On::terminal) {
    shell.type("bind 'set enable-bracketed-paste off'; echo re''ady\n");
    EXPECT_TRUE(shell.says("ready"));
  }
  Program shell;
};

TEST_F(Terminal, InterruptStopAndContinueAreForTheCommand) {
  // The command starts no more processes when it is to be stopped, because a shell in vfork() can't
  // be.
  shell.type(
      "$P run job -- sh -c 'trap \"echo int; kill \\$!; exit 4\" INT; sleep 100 & echo u''p; "
      "wait'\n");
  ASSERT_TRUE(shell.says("up\r"));
  holder_of("job");
  shell.type("\x1a");  // ^Z
  ASSERT_TRUE(shell.says("Stopped")) << shell.output();
  shell.type("echo at the pro''mpt; fg\n");
  ASSERT_TRUE(shell.says("at the prompt"));
  holder_of("job");
  shell.type("\x03");  // ^C
  ASSERT_TRUE(shell.says("int\r")) << shell.output();
  shell.type("echo sta''tus=$?\n");
  ASSERT_TRUE(shell.says("status=4")) << shell.output();
  EXPECT_TRUE(becomes_free("job"));
}

TEST_F(Terminal, InterruptEndsTheWait) {
  Program holder(line({"run", "job", "--shell", wait_for(file("never"))}));
  holder_of("job");
  shell.type("$P run job --fair -- echo no; echo sta''tus=$?\n");
  EXPECT_TRUE(eventually([&] { return holder_of("job")["waiters"].size() == 1; }));
  shell.type("\x03");
  shell.type("echo sta''tus=$?\n");
  ASSERT_TRUE(shell.says("status=130")) << shell.output();
}

TEST_F(Terminal, TopInTheBackgroundCanBeEnded) {
  shell.type("$P top\n");
  ASSERT_TRUE(shell.says("WHO WAITS")) << shell.output();
  shell.type("\x1a");  // ^Z
  ASSERT_TRUE(shell.says("Stopped")) << shell.output();
  shell.type("bg; kill %1; wait %1; echo sta''tus=$?\n");
  EXPECT_TRUE(shell.says("status=143")) << shell.output();
}

/// A full pipe, which holds up a program that writes a message to it.
class FullPipe {
 public:
  FullPipe() {
    EXPECT_EQ(pipe2(ends_.data(), O_CLOEXEC | O_NONBLOCK), 0);
    const std::string part(4096, 'x');
    while (write(ends_[1], part.data(), part.size()) > 0) {
    }
  }
  ~FullPipe() {
    for (const int end : ends_) close(end);
  }
  FullPipe(const FullPipe&) = delete;
  FullPipe& operator=(const FullPipe&) = delete;
  /// The path by which other programs can open it.
  [[nodiscard]] std::string path() const {
    return "/proc/" + std::to_string(getpid()) + "/fd/" + std::to_string(ends_[1]);
  }

 private:
  std::array<int, 2> ends_{};
};

// Fault: a key is pressed after the lock was acquired, and before the command begins. Promise: ^C
// and ^Z act on the command.
TEST_F(Terminal, KeysBeforeTheCommandBeginsAreForItToo) {
  const FullPipe full;
  const std::string go = file("go");
  ASSERT_EQ(mkfifo(go.c_str(), 0600), 0);
  // The command starts no process, because a shell in vfork() can't be stopped.
  const std::string begin = "$P run job --verbose --shell 'exec 3<>" + go +
                            "; read word <&3; echo do\"\"ne' 2>" + full.path();
  shell.type(begin + "\n");
  holder_of("job");
  shell.type("\x03");  // ^C
  shell.type("echo sta''tus=$?\n");
  ASSERT_TRUE(shell.says("status=130")) << shell.output();
  shell.type(begin + "\n");
  holder_of("job");
  shell.type("\x1a");  // ^Z
  ASSERT_TRUE(shell.says("Stopped")) << shell.output();
  shell.type("fg\n");
  std::ofstream(go).put('\n');
  EXPECT_TRUE(shell.says("done\r")) << shell.output();
}

std::chrono::milliseconds processor_time_of(pid_t process) {
  clockid_t clock = 0;
  timespec time{};
  EXPECT_EQ(clock_getcpuclockid(process, &clock), 0);
  EXPECT_EQ(clock_gettime(clock, &time), 0);
  return std::chrono::seconds(time.tv_sec) + std::chrono::milliseconds(time.tv_nsec / 1'000'000);
}

// Fault: the command reads from the terminal, which stops it for good, because there is no shell
// that could continue it. Promise: `run` uses no processor time, and can be ended.
TEST_F(Cli, ACommandThatIsStoppedForGoodCostsNothingAndCanBeEnded) {
  Program program(
      line({"run", "job", "--", "perl", "-e", "setpgrp(0, 0); print qq(up\n); <STDIN>"}), {},
      Program::On::terminal);
  ASSERT_TRUE(program.says("up"));
  std::this_thread::sleep_for(100ms);
  const auto before = processor_time_of(program.pid());
  std::this_thread::sleep_for(400ms);
  EXPECT_LT(processor_time_of(program.pid()) - before, 200ms);
  program.signal(SIGTERM);
  EXPECT_EQ(program.wait().status, 128 + SIGTERM);
}

TEST_F(Terminal, BreakShowsTheHolderAndAsks) {
  Program holder(line({"run", "job", "--on-lost", "ignore", "--shell", wait_for(file("never"))}));
  const Json held = holder_of("job");
  const std::string pid = std::to_string(held["holders"][0]["pid"].get<int>());
  shell.type("$P break job; echo sta''tus=$?\n");
  ASSERT_TRUE(shell.says("[y/N]"));
  EXPECT_NE(shell.output().find("process " + pid), std::string::npos) << shell.output();
  shell.type("n\n");
  ASSERT_TRUE(shell.says("status=1"));
  EXPECT_EQ(holder_of("job")["token"], held["token"]);
  shell.type("$P break job; echo sta''tus=$?\n");
  ASSERT_TRUE(shell.says("status=1") && eventually([&] {
                shell.type("y\n");
                return run({"inspect", "job"}).status == 1;
              }));
  ASSERT_TRUE(shell.says("status=0"));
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

TEST_F(Terminal, TopShowsLocksAndWaitersAndEndsWithQ) {
  Program holder(line({"run", "long-job", "--shell", wait_for(file("never"))}));
  holder_of("long-job");
  Program waiter(line({"run", "long-job", "--fair", "--", "true"}));
  shell.type(MEMCACHEDLOCK_PROGRAM " top -d 50ms; echo sta''tus=$?\n");
  ASSERT_TRUE(shell.says("\x1b[?1049h"));
  ASSERT_TRUE(shell.says("1 with a queue")) << shell.output();
  ASSERT_TRUE(shell.says("writes"));  // the rates
  ASSERT_TRUE(shell.says("long-job"));
  server.pause();
  ASSERT_TRUE(shell.says("no answer within"));
  server.resume();
  shell.type("q");
  ASSERT_TRUE(shell.says("\x1b[?1049l"));
  ASSERT_TRUE(shell.says("status=0"));
}

TEST_F(Terminal, TopWithoutAPauseCanBeStoppedAndEnded) {
  shell.type("stty cols 20; $P top -d 0s\n");
  ASSERT_TRUE(shell.says("\x1b[?1049h"));
  ASSERT_TRUE(shell.says("KEY"));
  std::size_t before = shell.output().size();
  shell.type("\x1a");
  ASSERT_TRUE(shell.says_after(before, "\x1b[?1049l")) << shell.output().substr(before);
  shell.type("echo bet''ween\n");
  ASSERT_TRUE(shell.says_after(before, "between"));
  before = shell.output().size();
  shell.type("fg\n");
  ASSERT_TRUE(shell.says_after(before, "\x1b[?1049h"));
  shell.type("q");
  ASSERT_TRUE(shell.says_after(before, "\x1b[?1049l"));
  shell.type("echo sta''tus=$?\n");
  ASSERT_TRUE(shell.says_after(before, "status=0"));
  // No line is longer than the terminal is wide.
  std::istringstream screen(shell.output().substr(shell.output().rfind("\x1b[H")));
  for (std::string row; std::getline(screen, row) && row.find("status") == std::string::npos;) {
    EXPECT_LE(std::regex_replace(row, std::regex("\x1b\\[[0-9;?]*[a-zA-Z]|\r"), "").size(), 20U);
  }
}

TEST_F(Terminal, TopPutsTheTerminalRightWhenItIsInterrupted) {
  shell.type("$P top -d 1h; echo sta''tus=$?\n");
  ASSERT_TRUE(shell.says("USUAL HOLD"));
  shell.type("\x03");
  ASSERT_TRUE(shell.says("\x1b[?1049l"));
  shell.type("stty -a; echo sta''tus=$?\n");
  ASSERT_TRUE(shell.says("status="));
  ASSERT_TRUE(shell.says(" icanon"));
  EXPECT_NE(shell.output().find(" echo "), std::string::npos);
}

TEST_F(Cli, TopEndsByAnySignalThatIsNotIgnored) {
  Words command = command_line(server.address(), {"top", "--interval", "1h"});
  command.insert(command.begin(), {"/bin/sh", "-c", R"(trap "" HUP; exec "$@")", "sh"});
  Program top(command, {}, Program::On::terminal);
  ASSERT_TRUE(top.says("0 locks"));
  top.signal(SIGHUP);
  top.signal(SIGUSR1);
  EXPECT_TRUE(top.says("\x1b[?1049l")) << "the terminal was not restored";
  EXPECT_EQ(top.wait().status, 128 + SIGUSR1);
}

/// A shell on a terminal that completes what is typed.
class Completion : public Cli {
 protected:
  Completion() {
    lock.lock();
    hostile.lock();
  }

  void complete(const Words& shell_words, const std::string& setup) {
    // The completion asks for names with a limit of 200 ms. This wrapper gives each request a
    // minute, because the machine may be busy.
    std::ofstream(file("memcachedlock"))
        << "#!/bin/bash\n[[ $* == *200ms* ]] || set -- --request-timeout 1m \"$@\"\n"
        << "exec " MEMCACHEDLOCK_PROGRAM " \"${@/#200ms/1m}\"\n";
    std::filesystem::permissions(file("memcachedlock"), std::filesystem::perms::owner_all);
    Program shell(shell_words,
                  {{"PATH", directory.path() + ":" + getenv("PATH")},
                   {"HOME", directory.path()},
                   {"COMPLETIONS", MEMCACHEDLOCK_COMPLETIONS},
                   {"TERM", "xterm"}},
                  Program::On::terminal);
    shell.type("cd " + directory.path() + "; " + setup + "; echo re''ady\n");
    ASSERT_TRUE(shell.says("ready")) << shell.output();
    const auto expect = [&](const std::string& typed, const std::string& rest) {
      const std::size_t before = shell.output().size();
      shell.type(typed + "\t");
      // A shell may draw what it completes in parts.
      EXPECT_TRUE(shell.says_after(before, rest)) << shell.output().substr(before);
      shell.type("\x15");  // deletes the line
    };
    const std::string program = "memcachedlock --servers " + server.address() + " ";
    expect("memcachedlock insp", "ect");
    expect(program + "inspect nightly-r", "eport");
    expect(program + "run k --on-l", "ost");
    expect(program + "break --y", "es");
    expect(program + "run k -- saslpass", "wd2");
    // Promise: a hostile name is completed to the last byte, and no command in it is run.
    const std::size_t before = shell.output().size();
    shell.type(program + "inspect evi\t");
    ASSERT_TRUE(shell.says_after(before, "last")) << shell.output().substr(before);
    shell.type(" | grep -c 'process " + std::to_string(getpid()) + "' && echo fou''nd\n");
    EXPECT_TRUE(shell.says_after(before, "found")) << shell.output().substr(before);
    EXPECT_EQ(access(file("PWNED").c_str(), F_OK), -1);
    // A command in another word of the line is not run either.
    shell.type("memcachedlock --scope '$(touch${IFS}PWNED)' " + program.substr(14) +
               "inspect nightly-r\t\x15");
    shell.type("echo en''d\n");
    ASSERT_TRUE(shell.says("end"));
    EXPECT_EQ(access(file("PWNED").c_str(), F_OK), -1);
  }

  const mcl::MemcachedClient client = patient_client(server.address());
  mcl::Lock lock{client, "nightly-report"};
  // Has every character that means something to a shell.
  mcl::Lock hostile{
      client,
      "evil$(touch${IFS}PWNED)`touch${IFS}PWNED`;touch<PWNED>PWNED|a&b:c=d'e\"f\\g*?[h]"
      "{i,j}~k#l!m%n@o(p)last"};
};

TEST_F(Completion, OfBash) {
  complete({"bash", "--norc", "--noprofile", "-i"},
           "set +H; source $COMPLETIONS/memcachedlock.bash");
}

TEST_F(Completion, OfZsh) {
  complete({"zsh", "-f", "-i"},
           "fpath=($COMPLETIONS $fpath); autoload -U compinit; compinit -u -D; PS1='$ '");
}

TEST_F(Completion, OfFish) {
  complete({"fish", "--no-config", "-i"},
           "set fish_autosuggestion_enabled 0; source $COMPLETIONS/memcachedlock.fish");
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
    EXPECT_EQ(shell("$P run job --timeout 1s --on-lost ignore --shell '" +
                    ("$P break job --yes; sleep 0.6; exit 9' " + std::string(closed)))
                  .status,
              9);
  }
  // A stream that is closed stays closed for the command, and is no file that `run` has opened.
  EXPECT_EQ(shell("$P run job --shell 'test ! -e /proc/self/fd/0 && echo closed' <&-").output,
            "closed\n");
  EXPECT_TRUE(lock.owns_lock());
}

TEST_F(Cli, SignalsThatRunDoesNotNeedReachTheCommand) {
  for (const int number : {SIGWINCH, SIGURG, SIGRTMIN + 3, SIGUSR2, SIGXCPU}) {
    const std::string trapped = file("trapped" + std::to_string(number));
    Program program(line({"run", "job", "--shell",
                          "trap 'echo had it; exit 5' " + std::to_string(number) + "; touch " +
                              trapped + "; while :; do sleep 0.01; done"}));
    ASSERT_TRUE(eventually([&] { return access(trapped.c_str(), F_OK) == 0; }));
    program.signal(number);
    const Ended ended = program.wait();
    EXPECT_EQ(ended.status, 5) << number;
    EXPECT_EQ(ended.output, "had it\n");
  }
  // While `run` waits, a signal ends it only if it would end any process.
  mcl::Lock lock(patient_client(server.address()), "job");
  lock.lock();
  Program waiter(line({"run", "job", "--fair", "--", "true"}));
  ASSERT_TRUE(eventually([&] { return inspect("job")["waiters"].size() == 1; }));
  waiter.signal(SIGWINCH);
  waiter.signal(SIGURG);
  waiter.signal(SIGUSR1);
  EXPECT_EQ(waiter.wait().status, 128 + SIGUSR1);
}

TEST_F(Cli, TheFirstProcessReapsWhatIsLeftToIt) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root";
  // The first process adopts a grandchild whose parent has ended. That stays in /proc until it is
  // reaped.
  const std::string script =
      "orphan=$(sleep 0.1 >/dev/null & echo $!); "
      "for i in $(seq 6000); do [ -e /proc/$orphan ] || exit 0; sleep 0.01; done; exit 1";
  Words words{"unshare", "--pid", "--fork", "--mount-proc"};
  for (const std::string& word : line({"run", "job", "--shell", script})) words.push_back(word);
  const Ended ended = Program(words).wait();
  EXPECT_EQ(ended.status, 0) << ended.output << ended.errors;
}

TEST_F(Cli, AKilledProgramTakesACommandOfAnotherUserAlong) {
  if (geteuid() != 0) GTEST_SKIP() << "needs root";
  const std::string pid_file = file("pid");
  // The command changes its user, as sudo does. The kernel then drops the setting by which the
  // command would end with its parent.
  Program program(line({"run", "job", "--", "setpriv", "--reuid=65534", "--clear-groups", "sh",
                        "-c", "echo $$; while :; do sleep 0.01; done"}),
                  {}, Program::On::terminal);
  ASSERT_TRUE(program.says("\n"));
  const pid_t command = std::stoi(program.output());
  program.signal(SIGKILL);
  EXPECT_TRUE(eventually([&] { return kill(command, 0) != 0; }));
}

TEST_F(Cli, AWaitRidesOutARestart) {
  mcl::Lock lock(patient_client(server.address()), "job");
  lock.lock();
  Program waiter(line({"run", "job", "--fair", "--wait", "2m", "--", "echo", "had it"}));
  ASSERT_TRUE(eventually([&] { return queued(server, "job") == 1; }));
  Program short_one(line({"run", "job", "--fair", "--wait", "5", "--", "true"}));
  ASSERT_TRUE(eventually([&] { return queued(server, "job") == 2; }));
  server.stop();
  const Ended ended = short_one.wait();  // at its limit; the error says why
  EXPECT_EQ(ended.status, 69) << ended.errors;
  EXPECT_NE(ended.errors.find("still waiting"), std::string::npos) << ended.errors;
  server.start();
  const Ended after_restart = waiter.wait();  // waits for the restart guard
  EXPECT_EQ(after_restart.status, 0) << after_restart.errors;
  EXPECT_EQ(after_restart.output, "had it\n");
  EXPECT_EQ(run({"run", "x", "--servers=127.0.0.1:1", "--wait", "50s", "--", "true"}).status, 64);
}

// Fault: memcached is down when a job starts. Promise: a job that may wait does so.
TEST_F(Cli, AWaitBeginsBeforeMemcached) {
  server.stop();
  EXPECT_EQ(run({"run", "job", "--", "true"}).status, 69);
  EXPECT_EQ(run({"run", "job", "--no-wait", "--", "true"}).status, 69);
  const Ended in_vain = run({"run", "job", "--wait", "300ms", "--", "true"});
  EXPECT_EQ(in_vain.status, 69) << in_vain.errors;
  for (const Words& how : {Words{"--wait", "50s"}, Words{"--wait", "50s", "--no-fork"}}) {
    Words words{"run", "job"};
    words.insert(words.end(), how.begin(), how.end());
    words.insert(words.end(), {"--", "echo", "done"});
    Program program(line(words), {}, Program::On::terminal);
    ASSERT_TRUE(program.says("still waiting")) << program.output();
    server.start();
    const Ended ended = program.wait();
    EXPECT_EQ(ended.status, 0);
    EXPECT_NE(ended.output.find("done"), std::string::npos) << ended.output;
    server.stop();
  }
}

// Fault: memcached has restarted, and forgotten the locks of commands that still run. Promise: `run
// --strict` does not start a command meanwhile.
TEST_F(Cli, StrictRunsWaitAfterARestart) {
  EXPECT_EQ(run({"run", "job", "--", "true"}).status, 0);
  server.stop();
  server.start();
  const Ended guarded = run({"run", "job", "--strict", "--no-wait", "--", "true"});
  EXPECT_EQ(guarded.status, 1);
  EXPECT_NE(guarded.errors.find("memcached has lost its memory"), std::string::npos);
  EXPECT_EQ(run({"run", "job", "--no-wait", "--", "true"}).status, 0);
}

// Fault: a waiter has died, and then the lock was released to it. Promise: a job that does not wait
// gets the lock.
TEST_F(Cli, NoWaitIgnoresADeadWaiter) {
  EXPECT_EQ(run({"run", "warm", "--", "true"}).status, 0);
  const long now = server.counted({"time"});
  const std::string record = "mcl2 " + std::to_string(now + 7'200) +
                             " *dead.1:x:3600000:" + std::to_string(now + 3'600) + ":0:1:-:-@h:1:1";
  const std::string size = std::to_string(record.size());
  for (const std::string key : {"a", "b", "c"}) {
    (void)server.ask("set memcachedlock:" + key + " 0 0 " + size + "\r\n" + record);
  }
  Program without_waiting(line({"run", "a", "--no-wait", "--", "true"}));
  EXPECT_EQ(run({"run", "b", "--wait=1", "--", "true"}).status, 0);
  EXPECT_EQ(without_waiting.wait().status, 0);
  EXPECT_EQ(run({"inspect", "c"}).status, 0);
}

TEST_F(Cli, ALockWhoseLeaseIsOverIsFree) {
  EXPECT_EQ(run({"run", "warm", "--", "true"}).status, 0);
  const long now = server.counted({"time"});
  const std::string record = "mcl2 " + std::to_string(now + 7'200) +
                             " +dead.1:x:1000:" + std::to_string(now - 10) + ":0:1:-:-@h:1:1";
  (void)server.ask("set memcachedlock:job 0 0 " + std::to_string(record.size()) + "\r\n" + record);
  EXPECT_EQ(run({"inspect", "job"}).status, 1);
  EXPECT_EQ(run({"list", "--names"}).output, "");
}

TEST_F(Cli, ACommandThatCannotBeginKeepsNobodyOut) {
  const Words long_job{"run", "job", "--no-wait", "--at-least", "1h", "--timeout", "1h", "--"};
  Words words = long_job;
  words.emplace_back("/no/such/command");
  EXPECT_EQ(run(words).status, 127);
  words.emplace(words.begin() + 2, "--no-fork");
  EXPECT_EQ(run(words).status, 127);
  EXPECT_TRUE(becomes_free("job"));
  words.erase(words.begin() + 2);
  words.back() = "true";
  EXPECT_EQ(run(words).status, 0);
  EXPECT_EQ(run(words).status, 1);
}

// Fault: a command can't be started while others share its lock. Promise: the others keep it.
TEST_F(Cli, ACommandThatCannotBeginLeavesOthersAlone) {
  const Words words{"run", "job", "--shared", "--at-least", "20s", "--"};
  Words works = words;
  works.insert(works.end(), {"sh", "-c", wait_for(file("go"))});
  Program reader(line(works));
  const Json before = holder_of("job");
  Words fails = words;
  fails.emplace_back("/no/such/command");
  EXPECT_EQ(run(fails).status, 127);
  EXPECT_EQ(inspect("job")["holders"], before["holders"]);
  std::ofstream(file("go")) << "";
  EXPECT_EQ(reader.wait().status, 0);
}

// Fault: the lock is lost. The command's shell ends at once, but a process that it has started does
// not. Promise: that process has the whole grace to end.
TEST_F(Cli, WhatAShellHasBegunHasItsGrace) {
  std::ofstream(file("worker")) << "trap 'sleep 0.3; touch " << file("cleaned")
                                << "; exit' TERM; echo up; " << wait_for(file("never"));
  Program program(
      line({"run", "job", "--timeout", "3s", "--shell", "sh " + file("worker") + "; true"}));
  ASSERT_TRUE(program.says("up"));
  EXPECT_EQ(run({"break", "job", "--yes"}).status, 0);
  EXPECT_EQ(program.wait().status, 75);
  EXPECT_TRUE(std::filesystem::exists(file("cleaned")));
}

// Fault: a user kills all processes whose command line names the job. Promise: the guard process is
// not among them, and ends the command.
TEST_F(Cli, TheGuardIsNotFoundByTheCommandLine) {
  Program program(line({"run", "job-of-" + std::to_string(getpid()), "--shell",
                        "echo $$; " + wait_for(file("never"))}));
  const int pid = holder_of("job-of-" + std::to_string(getpid()))["holders"][0]["pid"];
  EXPECT_TRUE(eventually([&] {
    std::string all;
    for (const auto& entry : std::filesystem::directory_iterator("/proc")) {
      const std::string its = content(entry.path().string() + "/cmdline");
      if (its.find("job-of-") != std::string::npos) all += entry.path().filename().string() + ' ';
    }
    return all == std::to_string(pid) + ' ';
  }));
  kill(pid, SIGKILL);
  (void)program.wait();
}

TEST_F(Cli, AKeyMayBeginWithADash) {
  Program holder(line({"run", "--key=-job", "--shell", wait_for(file("never"))}));
  holder_of("--key=-job");
  EXPECT_EQ(Json::parse(run({"inspect", "--json", "--", "-job"}).output)["key"], "-job");
  EXPECT_EQ(run({"run", "--key=-job", "-w", "0.1", "-E", "3", "--", "true"}).status, 3);
  EXPECT_EQ(run({"break", "--key=-job", "--yes"}).status, 0);
}

TEST_F(Cli, InspectShowsHolderTimesAndWaiters) {
  const auto client = patient_client(server.address());
  mcl::Lock lock(client, "job", {.timeout = 1h, .scope = "nightly"});
  lock.lock();
  const Json json = Json::parse(run({"inspect", "job", "--scope", "nightly", "--json"}).output);
  EXPECT_EQ(json["state"], "held");
  EXPECT_EQ(json["holders"][0]["pid"], getpid());
  EXPECT_EQ(json["holders"][0]["thread"], gettid());
  EXPECT_EQ(json["token"], lock.fencing_token().to_string());
  EXPECT_EQ(json["timeout_ms"], 3'600'000);
  EXPECT_GT(json["lease_left_ms"], 3'500'000);
  EXPECT_LE(json["lease_left_ms"], 3'600'000);
  EXPECT_GE(json["held_for_ms"], 0);
  EXPECT_TRUE(json["owner"].is_null());
  const Ended plain = run({"inspect", "job", "--scope", "nightly"});
  EXPECT_EQ(plain.status, 0);
  for (const std::string& expected :
       {"process " + std::to_string(getpid()), std::string("59 m"), server.address()}) {
    EXPECT_NE(plain.output.find(expected), std::string::npos) << plain.output;
  }
  EXPECT_EQ(run({"inspect", "job"}).status, 1);  // the key without a scope

  mcl::RLock named(client, "shared", {.owner = mcl::OwnerId::named("request-17")});
  named.lock();
  mcl::RLock twice(client, "shared", {.owner = mcl::OwnerId::named("request-17")});
  twice.lock();
  const Json shared = Json::parse(run({"inspect", "shared", "--json"}).output);
  EXPECT_EQ(shared["owner"], "request-17");
  EXPECT_EQ(shared["token"], named.fencing_token().to_string());

  // Any program may have written a record. Its control characters must not reach the terminal.
  const std::string hostile =
      "mcl2 0 +t.1:x:1000:0:0:1:-:n:\x1b[31m@\x1b[2J\xff:12:34 ?t.2:x:1:0:0:1:-:-@\x1b]0;title:5:6";
  (void)server.ask("set memcachedlock:hostile 0 0 " + std::to_string(hostile.size()) + "\r\n" +
                   hostile + "\r\n");
  const Ended shown = run({"inspect", "hostile"});
  EXPECT_EQ(shown.output.find('\x1b'), std::string::npos) << shown.output;
  EXPECT_EQ(Json::parse(run({"inspect", "hostile", "--json"}).output)["holders"][0]["pid"], 12);
  mcl::Lock odd(client, "caf\xe9 \x1b[31m");
  odd.lock();
  EXPECT_EQ(Json::parse(run({"inspect", "caf\xe9 \x1b[31m", "--json"}).output)["state"], "held");

  EXPECT_NE(server.ask("set memcachedlock:foreign 0 0 1\r\nx\r\n").find("STORED"),
            std::string::npos);
  EXPECT_EQ(run({"inspect", "foreign"}).status, 78);
}

TEST_F(Cli, ListShowsTheLocksOfAllServers) {
  const LocalServer other;
  const std::string both = server.address() + "," + other.address();
  const auto client = patient_client(both);
  std::vector<std::unique_ptr<mcl::Lock>> locks;
  for (int i = 0; i < 20; ++i) {
    locks.push_back(std::make_unique<mcl::Lock>(client, "key" + std::to_string(i),
                                                mcl::LockOptions{.scope = i < 5 ? "a" : ""}));
    locks.back()->lock();
  }
  (void)server.ask("set foreign 0 0 1\r\nx\r\n");
  const Json all = Json::parse(run_at(both, {"list", "--json"}).output);
  EXPECT_EQ(all.size(), 20U);
  std::set<std::string> servers;
  for (const Json& lock : all) servers.insert(lock["server"]);
  EXPECT_EQ(servers.size(), 2U);
  mcl::Lock odd(client, "key", {.scope = "odd scope"});
  odd.lock();
  EXPECT_EQ(Json::parse(run_at(both, {"list", "--json", "--scope", "odd scope"}).output).size(),
            1U);
  const Ended scoped = run_at(both, {"list", "--scope", "a"});
  EXPECT_EQ(std::count(scoped.output.begin(), scoped.output.end(), '\n'), 6);
  EXPECT_NE(scoped.output.find("a^key3"), std::string::npos) << scoped.output;
  EXPECT_EQ(Json::parse(run({"list", "--prefix", "other:", "--json"}).output).size(), 0U);
}

TEST_F(Cli, TheNoteOfAHolderIsShownAsText) {
  const auto shown_by = [&](const Words& command) {
    Words all{"run", "job", "--note", "web-1:80\x1b[2J", "--"};
    for (const std::string& word : line(command)) all.push_back(word);
    return run(all).output;
  };
  for (const Words& command : {Words{"inspect", "job"}, Words{"list"}}) {
    const std::string output = shown_by(command);
    EXPECT_NE(output.find(R"("web-1:80\x1b[2J")"), std::string::npos) << output;
  }
  EXPECT_EQ(Json::parse(shown_by({"inspect", "job", "--json"}))["holders"][0]["note"],
            "web-1:80\x1b[2J");
  const Ended refused = run({"run", "job", "--note", std::string(201, 'x'), "--", "true"});
  EXPECT_NE(refused.errors.find("--note has 201 bytes"), std::string::npos) << refused.errors;
}

// Promise: `inspect` and `break` accept what `list` shows. The item of a key with a blank, an
// umlaut or more than 250 bytes is named by a digest.
TEST_F(Cli, WhatListShowsCanBeUsed) {
  const auto client = patient_client(server.address());
  const std::vector<std::pair<std::string, std::string>> keys{
      {"", "my job"},   {"", "K\u00e4se"},     {"", std::string(300, 'x')},
      {"", "a^b"},      {"", "bell\a"},        {"", std::string(1'000, 'x')},
      {"night", "job"}, {"at night", "my job"}};
  for (const auto& [scope, key] : keys) {
    mcl::Lock lock(client, key, {.timeout = 1h, .scope = scope});
    lock.lock();
    const Json all = Json::parse(run({"list", "--json"}).output);
    ASSERT_EQ(all.size(), 1U) << key;
    const std::string shown = all[0]["key"];
    EXPECT_EQ(run({"inspect", shown}).status, 0) << shown;
    EXPECT_EQ(run({"list", "--names", "--scope", scope}).output.empty(), false) << shown;
    EXPECT_EQ(run({"break", shown, "--yes"}).status, 0) << shown;
    EXPECT_EQ(lock.release(), mcl::Release::lost);
  }
}

TEST_F(Cli, ListShowsTheKeyItself) {
  const auto client = patient_client(server.address());
  mcl::Lock job(client, "my job", {.timeout = 1h});
  mcl::Lock cheese(client, "K\u00e4se", {.timeout = 1h, .scope = "at night"});
  job.lock();
  cheese.lock();
  const std::string all = run({"list"}).output;
  EXPECT_NE(all.find("\nmy job "), std::string::npos) << all;
  EXPECT_NE(all.find("\nat night^K\u00e4se "), std::string::npos) << all;
  EXPECT_EQ(run({"list", "--names"}).output, "my job\n");
  EXPECT_EQ(run({"list", "--names", "--scope", "at night"}).output, "K\u00e4se\n");
}

/// A record as another host writes it.
std::string record_of(long end, std::chrono::milliseconds since, const std::string& who) {
  return "mcl2 " + std::to_string(end) + " +other.1:x:60000:" + std::to_string(end) +
         ":0:" + std::to_string(since.count()) + ":-:" + who;
}

// Fault: the clock of the holder's host is wrong by an hour. Promise: `inspect` shows times by the
// server's clock.
TEST_F(Cli, AWrongClockOfTheHolderIsNoticed) {
  EXPECT_EQ(run({"run", "warm", "--", "true"}).status, 0);
  using std::chrono::duration_cast;
  const auto now =
      duration_cast<std::chrono::milliseconds>(std::chrono::system_clock::now().time_since_epoch());
  for (const auto wrong : {-1h, 1h}) {
    const std::string record =
        record_of(server.counted({"time"}) + 50, now - 10s + wrong, "-@h:1:2");
    (void)server.ask("set memcachedlock:job 0 0 " + std::to_string(record.size()) + "\r\n" +
                     record);
    const Json found = inspect("job");
    EXPECT_NEAR(found["lease_left_ms"].get<int>(), 50'000, 10'000);
    EXPECT_NEAR(found["held_for_ms"].get<int>(), 10'000, 10'000);
  }
}

// Fault: one of several servers is down. Promise: `list` shows the locks of the others, and names
// the one that is down.
TEST_F(Cli, ListShowsWhatCanBeAsked) {
  LocalServer down;
  const std::string gone = down.address();
  const std::string both = server.address() + "," + gone;
  std::string key;  // a key of the server that runs
  const auto client = patient_client(both);
  for (int i = 0; key.empty(); ++i) {
    const std::string name = "k" + std::to_string(i);
    if (client.server_of(name).to_string() == server.address()) key = name;
  }
  mcl::Lock other(client, key);
  other.lock();
  down.stop();
  for (const Words& words : {Words{"list"}, Words{"list", "--json"}, Words{"list", "--names"}}) {
    const Ended ended = run_at(both, words);
    EXPECT_EQ(ended.status, 69);
    EXPECT_NE(ended.output.find(key), std::string::npos) << ended.output;
    EXPECT_NE(ended.errors.find(gone), std::string::npos) << ended.errors;
  }
  EXPECT_EQ(run({"list", "--names"}).output.find("^"), std::string::npos);
  server.pause();  // a running one might answer in no time
  const Ended hurried = run({"list", "--within", "0", "--request-timeout", "1s"});
  server.resume();
  EXPECT_NE(hurried.status, 0);
  EXPECT_TRUE(is_one_line(hurried.errors)) << hurried.errors;
}

// Fault: one of two servers hangs. Promise: it does not use up the time of the other.
TEST_F(Cli, ListShowsTheLocksOfAServerBesideOneThatHangs) {
  LocalServer second;
  const std::string both = server.address() + "," + second.address();
  const auto client = patient_client(both);
  const bool is_first = client.servers().front().to_string() == server.address();
  std::string key = "k";
  while (client.server_of(key) != client.servers().back()) key += 'k';
  mcl::Lock held(client, key, {.timeout = 1h});
  held.lock();
  (is_first ? server : second).pause();
  const Ended ended =
      run_at(both, {"list", "--names", "--within", "4s", "--request-timeout", "4s"});
  EXPECT_EQ(ended.status, 69);
  EXPECT_EQ(ended.output, key + '\n');
  EXPECT_TRUE(is_one_line(ended.errors)) << ended.errors;
}

// Promise: `list` needs hardly more than one descriptor for each server that answers.
TEST_F(Cli, ListOfManyServersNeedsFewDescriptors) {
  const std::deque<LocalServer> many(24);
  std::string all = server.address();
  for (const LocalServer& one : many) all += "," + one.address();
  Words words{"sh", "-c", "ulimit -n 44 && exec \"$@\"", "sh"};
  for (const std::string& word : command_line(all, {"list"})) words.push_back(word);
  const Ended ended = Program(words).wait();
  EXPECT_EQ(ended.status, 0) << ended.errors;
}

// Fault: the server hangs. Promise: `list` ends by --within, though a request may take longer.
TEST_F(Cli, ListWaitsNoLongerThanAsked) {
  server.pause();
  const auto began = std::chrono::steady_clock::now();
  EXPECT_EQ(run({"list", "--within", "100ms"}).status, 69);
  EXPECT_LT(std::chrono::steady_clock::now() - began, patience / 2);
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
  EXPECT_NE(unknown.errors.find("give that authority's certificate as --tls-ca"), std::string::npos)
      << unknown.errors;
  EXPECT_EQ(run_at(secure.address(), {"--tls-ca", "/no/file", "list"}).status, 64);
}

TEST_F(Cli, DoctorAdvisesToStartAServerOnlyWhereNoneListens) {
  FaultProxy tunnel(server.port());
  tunnel.arm({.fault = FaultProxy::Fault::refuse});
  const Ended ended = run_at(tunnel.address(), {"doctor"});
  EXPECT_NE(ended.output.find("tunnel"), std::string::npos) << ended.output;
  EXPECT_EQ(ended.output.find("to start one"), std::string::npos) << ended.output;
}

// Fault: memcached moves items that are used between its lists, while it goes through these.
// Promise: `list` misses no lock that is held all the time.
TEST_F(Cli, ListMissesNoLockThatIsHeldAllTheTime) {
  const auto client = patient_client(server.address());
  constexpr int many = 300;
  std::deque<mcl::Lock> locks;
  for (int i = 0; i < many; ++i) locks.emplace_back(client, "k" + std::to_string(i)).lock();
  std::jthread renews([&](const std::stop_token& stop) {
    while (!stop.stop_requested()) {
      for (mcl::Lock& lock : locks) (void)lock.extend();
    }
  });
  for (int round = 0; round < 20; ++round) {
    EXPECT_EQ(mcl::list_locks(client, client.servers().front()).size(), std::size_t{many});
  }
}

TEST_F(Cli, BreakFreesJustThatHolder) {
  const auto client = patient_client(server.address());
  mcl::Lock lock(client, "job", {.timeout = 1h});
  lock.lock();
  EXPECT_EQ(run({"break", "job"}).status, 64);  // no terminal to ask on
  EXPECT_TRUE(lock.extend());

  const auto status = mcl::inspect(client, "job");
  ASSERT_TRUE(status);
  EXPECT_TRUE(lock.extend());  // the same holder, another CAS id
  EXPECT_EQ(mcl::break_lock(client, *status), mcl::Broken::freed);
  EXPECT_FALSE(lock.extend());
  EXPECT_EQ(lock.release(), mcl::Release::lost);
  lock.lock();
  EXPECT_EQ(mcl::break_lock(client, *status), mcl::Broken::changed);
  EXPECT_TRUE(lock.extend());

  const Ended broken = run({"break", "job", "--yes", "--json"});
  EXPECT_EQ(broken.status, 0);
  EXPECT_EQ(Json::parse(broken.output)["holder"]["holders"][0]["pid"], getpid());
  EXPECT_EQ(run({"break", "job", "--yes"}).status, 1);  // free
}

TEST_F(Cli, TopPrintsWhereThereIsNoTerminal) {
  const auto client = patient_client(server.address());
  mcl::Lock lock(client, "job", {.timeout = 1h});
  lock.lock();
  const Ended text = run({"top", "-n", "2", "-d", "20ms"});
  EXPECT_EQ(text.status, 0);
  EXPECT_EQ(text.output.find('\x1b'), std::string::npos);
  EXPECT_NE(text.output.find("writes"), std::string::npos) << text.output;
  const Ended json = run({"top", "-n", "2", "-d", "20ms", "--json"});
  std::istringstream lines(json.output);
  std::string first;
  std::string second;
  std::getline(lines, first);
  std::getline(lines, second);
  EXPECT_EQ(Json::parse(first)["locks"][0]["key"], "job");
  EXPECT_TRUE(Json::parse(second)["servers"][0].contains("reads_per_s"));
}

TEST_F(Cli, TopShowsHowLongAHandOverTakes) {
  const auto client = patient_client(server.address());
  std::vector<std::jthread> contenders(3);
  for (std::jthread& contender : contenders) {
    contender = std::jthread([&](const std::stop_token& stop) {
      mcl::RLock lock(client, "job", {.timeout = 1h, .owner = mcl::OwnerId::unique()});
      while (!stop.stop_requested()) {
        lock.lock();
        lock.unlock();
      }
    });
  }
  const auto is_reported = [&] {
    std::istringstream lines(run({"top", "-n", "3", "-d", "100ms", "--json"}).output);
    for (std::string line; std::getline(lines, line);) {
      const Json shown = Json::parse(line)["locks"];
      if (shown.empty() || shown[0]["hand_over_us"].is_null()) continue;
      const auto turn = 1e6 / shown[0]["taken_per_s"].get<double>();
      const auto hand_over = shown[0]["hand_over_us"].get<double>();
      EXPECT_NEAR(hand_over, std::max(0.0, turn - shown[0]["usual_hold_us"].get<double>()), 1.0);
      return true;
    }
    return false;
  };
  EXPECT_TRUE(eventually(is_reported));
  for (std::jthread& contender : contenders) contender.request_stop();
  for (std::jthread& contender : contenders) contender.join();
  const Ended idle = run({"top", "-n", "2", "-d", "20ms"});
  EXPECT_NE(idle.output.find("HAND-OVER"), std::string::npos);
}

TEST_F(Cli, DoctorReportsWhatIsWrongAndWhatToDo) {
  const Ended warned = run({"doctor"});
  EXPECT_EQ(warned.status, 1);
  EXPECT_NE(warned.output.find("-M"), std::string::npos) << warned.output;

  const LocalServer fit({"-M"});
  const Ended well = run_at(fit.address(), {"doctor"});
  if (well.status == 0) {  // a slow machine may have warnings
    EXPECT_EQ(well.output.find(fit.address() + "  fit for locks: memcached "), 0U) << well.output;
    EXPECT_NE(well.output.find("\ntry it: memcachedlock --servers " + fit.address()),
              std::string::npos)
        << well.output;
  }
  const Ended none = run_at("/no/socket", {"doctor"});
  EXPECT_EQ(none.status, 2);
  EXPECT_NE(none.output.find("to start one: memcached -M -m 64 -s /no/socket"), std::string::npos)
      << none.output;
  {
    // The server has only just been started, which is the only warning.
    mcl::Lock first(patient_client(fit.address()), "job");
    EXPECT_FALSE(Json::parse(run_at(fit.address(), {"doctor", "--json"}).output)[0]["used"]);
    first.lock();
  }
  const Json json = Json::parse(run_at(fit.address(), {"doctor", "--json"}).output);
  EXPECT_EQ(json[0]["evicts"], false);
  EXPECT_EQ(json[0]["compare_and_swap"], true);
  EXPECT_EQ(json[0]["notified"], true);
  EXPECT_GT(json[0]["round_trip_p50_us"], 0);
  EXPECT_GE(json[0]["round_trip_p99_us"], json[0]["round_trip_p50_us"]);
  std::vector<std::string> findings;
  for (const Json& finding : json[0]["findings"]) {
    const auto text = finding["text"].get<std::string>();
    if (text.find("one request in a hundred") != 0) findings.push_back(text);  // a slow machine
  }
  ASSERT_EQ(findings.size(), 1U) << json.dump();
  EXPECT_NE(findings.front().find("was started"), std::string::npos);
  EXPECT_EQ(json[0]["used"], true);
  mcl::Lock lock(patient_client(fit.address()), "job");
  lock.lock();
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_EQ(Json::parse(run_at(fit.address(), {"doctor", "--json"}).output)[0]["used"], true);

  const std::map<std::string, std::string> off{{"MEMCACHEDLOCK_NOTIFY", "off"}};
  EXPECT_FALSE(
      Json::parse(Program(command_line(fit.address(), {"doctor", "--json"}), off).wait().output)[0]
          .contains("notified"));

  const LocalServer no_cas({"-C"});
  const Ended bad = run_at(no_cas.address(), {"doctor"});
  EXPECT_EQ(bad.status, 2);
  EXPECT_NE(bad.output.find("without -C"), std::string::npos) << bad.output;
  EXPECT_EQ(run_at(no_cas.address(), {"run", "job", "--", "true"}).status, 78);

  const LocalServer small({"-m", "3"});
  for (int i = 0; i < 100; ++i) {
    (void)small.ask("set big" + std::to_string(i) + " 0 0 100000\r\n" + std::string(100'000, 'x') +
                    "\r\n");
  }
  const Ended full = run_at(small.address(), {"doctor"});
  EXPECT_NE(full.output.find("has evicted"), std::string::npos) << full.output;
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

TEST_F(Cli, AServerThatGoesWhileTheCommandRunsLosesTheLockInTime) {
  const std::string script = "echo up; " + wait_for(file("never"));
  Program program(line({"run", "job", "--timeout", "2s", "--shell", script}));
  ASSERT_TRUE(program.says("up"));
  server.stop();
  EXPECT_EQ(program.wait().status, 75);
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
    EXPECT_EQ(doctor.status, 1);               // it warns of the recent start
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

// ---- Why locks are not granted.

using testing::IsNotSubstring;
using testing::IsSubstring;

class CliOutage : public Cli {
 protected:
  /// Changes the server's item as if it had been made `seconds` ago.
  void set_first_use(long seconds) const {
    const std::string name = "memcachedlock:^server";
    std::istringstream item(server.get(name));
    Words words{std::istream_iterator<std::string>(item), {}};
    words.at(4) = std::to_string(server.counted({"time"}) - seconds);
    std::string value;
    for (const std::string& word : words) value += word + ' ';
    value.pop_back();
    server.ask("set " + name + " 0 0 " + std::to_string(value.size()) + "\r\n" + value);
  }
  void expect_note(const std::string& text) const {
    const Ended inspected = run({"inspect", "job"});
    EXPECT_EQ(inspected.status, 1);
    EXPECT_EQ(inspected.output, "job is free\n");
    EXPECT_PRED_FORMAT2(IsSubstring, text, inspected.errors);
    EXPECT_PRED_FORMAT2(IsSubstring, text, run({"doctor"}).output);
    Json found = Json::parse(run({"doctor", "--json"}).output)[0];
    EXPECT_PRED_FORMAT2(IsSubstring, text, found["restart_guard"].dump());
    EXPECT_PRED_FORMAT2(IsNotSubstring, text, found["findings"].dump());
  }
};

TEST_F(CliOutage, AGuardIsShownBeforeTheFirstUse) {
  expect_note("ago, so any earlier locks are lost");
  expect_note("for 30 s from the next attempt to lock");
  EXPECT_EQ(server.counted({"curr_items"}), 0);
}

TEST_F(CliOutage, AGuardIsShownAfterAFlushUntilItEnds) {
  ASSERT_EQ(run({"run", "job", "--", "true"}).status, 0);
  server.ask("flush_all");
  expect_note("and flushed since");
  ASSERT_EQ(run({"run", "job", "--", "true"}).status, 0);
  set_first_use(-3'600);  // keeps the guard at its beginning, however slow the machine is
  expect_note("no new lock for about 30 s more");
  set_first_use(60);
  EXPECT_EQ(run({"inspect", "job"}).errors, "");
  EXPECT_TRUE(Json::parse(run({"doctor", "--json"}).output)[0].at("restart_guard").is_null());
}

TEST_F(CliOutage, TheGuardOfALongLeaseIsShown) {
  server.ask("flush_all");
  ASSERT_EQ(run({"run", "job", "--lease", "6h", "--", "true"}).status, 0);
  set_first_use(5'400);
  expect_note("and flushed at least 1 h 3");
  expect_note("a lease of more than 1 h 3");
}

TEST_F(CliOutage, ALongMoveNamesTheOptionThatShortensIt) {
  ASSERT_EQ(run({"run", "job", "--lease", "6h", "--", "true"}).status, 0);
  const LocalServer other;
  const auto output_with = [&](Words words) {
    words.insert(words.begin(), {"servers", "move", "--to", other.address(), "--yes"});
    Program move(line(words), {}, Program::On::terminal);
    EXPECT_TRUE(move.says("step 2 of 3"));
    return move.output();
  };
  EXPECT_PRED_FORMAT2(IsSubstring, "--wait", output_with({}));
  EXPECT_PRED_FORMAT2(IsNotSubstring, "--wait", output_with({"--wait", "1h"}));
}

TEST_F(CliOutage, AReservationOutlastsTheLeaseAndTheLongestHold) {
  for (const std::string limit : {"lease", "max-hold"}) {
    const Words job{"run", limit, "-n", "--" + limit, "5m", "--at-least", "23h", "--", "true"};
    EXPECT_EQ(run(job).status, 0);
    EXPECT_EQ(run(job).status, 1);
    EXPECT_EQ(inspect(limit)["state"], "reserved");
    EXPECT_GT(inspect(limit)["lease_left_ms"], 22 * 3'600'000);
    EXPECT_PRED_FORMAT2(IsSubstring, "of the reservation left", run({"inspect", limit}).output);
  }
  EXPECT_EQ(Json::parse(run({"servers", "show", "--json"}).output)[0]["longest_lease_ms"], 300'000);
}

// ---- The server list.

class CliList : public Cli {
 protected:
  LocalServer second;
  const std::string both = server.address() + "," + second.address();
};

TEST_F(CliList, AnotherServerListIsAnError) {
  EXPECT_EQ(run_at(both, {"run", "job", "--", "true"}).status, 0);
  for (const Words& words : {Words{"run", "job", "--", "touch", file("ran")},
                             Words{"run", "job", "--no-wait", "--", "touch", file("ran")},
                             Words{"inspect", "job"}, Words{"list"}, Words{"list", "--json"}}) {
    const Ended ended = run(words);
    EXPECT_EQ(ended.status, 76) << words[0];
    EXPECT_TRUE(is_one_line(ended.errors)) << ended.errors;
    EXPECT_NE(ended.errors.find("servers move --to"), std::string::npos) << ended.errors;
  }
  EXPECT_EQ(content(file("ran")), "");
  EXPECT_EQ(access(file("ran").c_str(), F_OK), -1);
  const Ended doctor = run({"doctor"});
  EXPECT_EQ(doctor.status, 2);
  EXPECT_NE(doctor.output.find("server list "), std::string::npos) << doctor.output;
  EXPECT_NE(doctor.output.find("servers move --to"), std::string::npos) << doctor.output;
  EXPECT_NE(run({"top", "--count", "1"}).output.find("is used with"), std::string::npos);
}

TEST_F(CliList, AddingAServer) {
  EXPECT_EQ(run({"run", "job", "--", "true"}).status, 0);
  EXPECT_NE(run({"servers", "show"}).output.find("all clients use " + server.address()),
            std::string::npos);
  const Ended asked = run({"servers", "move", "--to", both});
  EXPECT_EQ(asked.status, 64) << asked.errors;

  const Ended begun = run({"servers", "move", "--to", both, "--begin", "-y"});
  EXPECT_EQ(begun.status, 0) << begun.errors;
  const Ended shown = run({"servers", "show"});
  EXPECT_NE(shown.output.find("moving from " + server.address()), std::string::npos)
      << shown.output;
  for (const std::string& list : {server.address(), both}) {
    EXPECT_EQ(run_at(list, {"run", "job", "--", "true"}).status, 0);
  }
  std::string moving;  // a key whose home server changes
  for (int i = 0; moving.empty(); ++i) {
    const std::string name = "k" + std::to_string(i);
    if (mcl::MemcachedClient(both).server_of(name).to_string() == second.address()) moving = name;
  }
  Program holder(line({"run", moving, "--timeout", "6s", "--shell", wait_for(file("end"))}));
  EXPECT_EQ(holder_of(moving)["moves_to"], second.address());
  for (const Words& words : {Words{"list"}, Words{"top", "--count", "1"}}) {
    const std::string table = run(words).output;
    EXPECT_NE(table.find("MOVES TO\n"), std::string::npos) << table;
    EXPECT_NE(table.find("  " + second.address() + "\n"), std::string::npos) << table;
  }
  const std::string in_force = server.address() + " > ";
  EXPECT_NE(run({"doctor"}).output.find(in_force), std::string::npos);

  const Ended moved = run({"servers", "move", "--to", both, "--yes", "--wait", "3s"});
  EXPECT_EQ(moved.status, 0) << moved.errors;
  EXPECT_NE(moved.errors.find("waiting until leases"), std::string::npos) << moved.errors;
  EXPECT_NE(moved.output.find("all clients use " + both), std::string::npos) << moved.output;
  EXPECT_EQ(run_at(both, {"run", moving, "--no-wait", "--", "true"}).status, 1);  // still held
  std::ofstream(file("end")) << "now";
  EXPECT_EQ(holder.wait().status, 0);
  EXPECT_EQ(run_at(both, {"run", moving, "--no-wait", "--", "true"}).status, 0);

  const Ended again = run({"servers", "move", "--to", both, "--yes", "--json"});
  EXPECT_EQ(again.status, 0);
  EXPECT_EQ(Json::parse(again.output)["result"], "already");
  const Json all = Json::parse(run_at(both, {"servers", "show", "--json"}).output);
  ASSERT_EQ(all.size(), 2U);
  EXPECT_EQ(all[0]["state"], "in use");
  EXPECT_EQ(all[0]["list"], all[1]["list"]);
}

TEST_F(CliList, AMoveAsksOnATerminalAndWhatDoesNotDoIsRefused) {
  EXPECT_EQ(run({"run", "job", "--", "true"}).status, 0);
  Program program(line({"servers", "move", "--to", both}), {}, Program::On::terminal);
  EXPECT_TRUE(program.says("[y/N]")) << program.output();
  program.type("n\n");
  EXPECT_EQ(program.wait().status, 1);
  EXPECT_EQ(second.get("memcachedlock:^server"), "");

  second.stop();
  const Ended refused = run({"servers", "move", "--to", both, "--yes"});
  EXPECT_EQ(refused.status, 69);
  EXPECT_NE(refused.errors.find(second.address()), std::string::npos) << refused.errors;
  EXPECT_EQ(refused.errors.rfind("memcachedlock: "), 0U) << refused.errors;
  const Ended nonsense = run({"servers", "move", "--to", "a:0", "--yes"});
  EXPECT_EQ(nonsense.status, 64);
  EXPECT_EQ(run({"servers", "move", "--to", both, "--begin", "--finish", "-y"}).status, 64);
  EXPECT_EQ(run({"servers"}).status, 64);
}

TEST_F(CliList, AMoveThatWasKilledGoesOn) {
  EXPECT_EQ(run({"run", "job", "--", "true"}).status, 0);
  Program program(line({"servers", "move", "--to", both, "--yes"}));
  EXPECT_TRUE(eventually(
      [&] { return second.get("memcachedlock:^server").find('>') != std::string::npos; }));
  program.signal(SIGKILL);
  EXPECT_EQ(program.wait().status, 128 + SIGKILL);
  EXPECT_EQ(run({"run", "job", "--", "true"}).status, 0);
  EXPECT_EQ(run({"servers", "move", "--to", both, "--yes", "--wait", "2s"}).status, 0);
  EXPECT_EQ(run_at(both, {"run", "job", "--", "true"}).status, 0);
}

TEST_F(CliList, DoctorWarnsOfWhatIsAnotherServerOnEachHost) {
  // The doctor takes this form of the loopback's address for a remote one.
  const std::string remote = "[::ffff:127.0.0.1]:" + std::to_string(second.port());
  const Ended doctor = run_at(server.address() + "," + remote, {"doctor"});
  EXPECT_NE(doctor.output.find(server.address() + " is another server on each host"),
            std::string::npos)
      << doctor.output;
}

}  // namespace
