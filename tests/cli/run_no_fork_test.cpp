// `run --no-fork`: the command keeps the process, and a helper holds the lock.
#include <gtest/gtest.h>
#include <sys/wait.h>
#include <unistd.h>

#include <csignal>
#include <fstream>
#include <sstream>
#include <string>

#include "cli/cli_fixture.hpp"

namespace run_no_fork_test {
namespace {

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
      line({"run", "job", "--no-fork", "--lease", "3s", "--shell", "echo up; exec sleep 1000"}));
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

}  // namespace
}  // namespace run_no_fork_test
