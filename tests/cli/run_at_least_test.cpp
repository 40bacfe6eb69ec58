// `run --at-least`: when the key stays reserved after the command.
#include <gtest/gtest.h>

#include <csignal>
#include <fstream>
#include <string>

#include "cli/cli_fixture.hpp"

namespace run_at_least_test {
namespace {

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
  EXPECT_EQ(inspect("other")["state"], "reserved");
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

TEST_F(Cli, ACommandThatCannotBeginKeepsNobodyOut) {
  const Words long_job{"run", "job", "--no-wait", "--at-least", "1h", "--lease", "1h", "--"};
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
  const Json holders = inspect("job")["holders"];
  ASSERT_EQ(holders.size(), 1U);
  EXPECT_EQ(holders[0]["pid"], before["holders"][0]["pid"]);
  std::ofstream(file("go")) << "";
  EXPECT_EQ(reader.wait().status, 0);
}

TEST_F(Cli, AReservationOutlastsTheLeaseAndTheLongestHold) {
  for (const std::string limit : {"lease", "max-hold"}) {
    const Words job{"run", limit, "-n", "--" + limit, "5m", "--at-least", "23h", "--", "true"};
    EXPECT_EQ(run(job).status, 0);
    EXPECT_EQ(run(job).status, 1);
    EXPECT_EQ(inspect(limit)["state"], "reserved");
    EXPECT_GT(inspect(limit)["lease_left_ms"], 22 * 3'600'000);
    EXPECT_PRED_FORMAT2(testing::IsSubstring, "of the reservation left",
                        run({"inspect", limit}).output);
  }
  EXPECT_EQ(Json::parse(run({"servers", "show", "--json"}).output)[0]["longest_lease_ms"], 300'000);
}

TEST_F(Cli, AReservationOutlastsAStallAtTheEndOfTheCommand) {
  for (const auto& [ending, status] : {std::pair("true", 0), {"kill $$", 128 + SIGTERM}}) {
    const std::string key = std::to_string(status);
    Program job(line({"run", key, "--request-timeout", "1s", "--wait", "1m", "--lease", "5m",
                      "--at-least", "23h", "--even-if-failed", "--shell",
                      "echo up; " + wait_for(file(key)) + "; " + ending}),
                {}, Program::On::terminal);
    ASSERT_TRUE(job.says("up"));
    // A waiter changes the record, so that the first request has no effect when it arrives.
    Program other(line({"run", key, "--", "true"}));
    ASSERT_TRUE(eventually([&] { return holder_of(key)["waiters"].size() == 1; }));
    server.pause();
    std::ofstream(file(key)) << "";
    EXPECT_TRUE(job.says("could not be released yet"));
    server.resume();
    EXPECT_EQ(job.wait().status, status);
    EXPECT_GT(inspect(key)["lease_left_ms"], 22 * 3'600'000);
  }
}

TEST_F(Cli, ASignalEndsTheTriesToReserveWithTheStatusOfTheCommand) {
  Program job(line({"run", "job", "--lease", "5m", "--at-least", "23h", "--shell",
                    "echo up; " + wait_for(file("go"))}),
              {}, Program::On::terminal);
  ASSERT_TRUE(job.says("up"));
  server.stop();
  std::ofstream(file("go")) << "";
  ASSERT_TRUE(job.says("could not be released yet"));
  job.signal(SIGTERM);
  const Ended ended = job.wait();
  EXPECT_EQ(ended.status, 0);
  EXPECT_PRED_FORMAT2(testing::IsNotSubstring, "has not confirmed", ended.output);
}

TEST_F(Cli, AReservationThatFailsForAWholeLeaseIsReported) {
  Program job(line({"run", "job", "--no-wait", "--lease", "10s", "--at-least", "23h", "--shell",
                    "echo up; " + wait_for(file("go"))}));
  ASSERT_TRUE(job.says("up"));
  server.stop();
  std::ofstream(file("go")) << "";
  EXPECT_PRED_FORMAT2(testing::IsSubstring, "the job may run again", job.wait().errors);
}

TEST_F(Cli, AtLeastLengthensTheDefaultLeaseOnlyIfItAppliesAfterAFailure) {
  const std::string script = wait_for(file("never"));
  const Program plain(line({"run", "plain", "--at-least", "23h", "-c", script}));
  const Program failed(
      line({"run", "failed", "--at-least", "23h", "--even-if-failed", "-c", script}));
  EXPECT_EQ(holder_of("plain")["timeout_ms"], 30'000);
  EXPECT_EQ(holder_of("failed")["timeout_ms"], 23 * 3'600'000);
}

}  // namespace
}  // namespace run_at_least_test
