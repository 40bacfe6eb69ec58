// `break`: taking a lock away from its holder.
#include <gtest/gtest.h>
#include <unistd.h>

#include <string>

#include "cli/cli_fixture.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/patient_client.hpp"

namespace break_test {
namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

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

TEST_F(Terminal, BreakWarnsThatAReservedJobCanRunAgain) {
  ASSERT_EQ(run({"run", "job", "--at-least", "1h", "--", "true"}).status, 0);
  shell.type("$P break job\n");
  ASSERT_TRUE(shell.says("[y/N]"));
  EXPECT_PRED_FORMAT2(testing::IsSubstring, "lets its job run again", shell.output());
  EXPECT_PRED_FORMAT2(testing::IsNotSubstring, "Kill the holder", shell.output());
  shell.type("n\n");
}

TEST_F(Terminal, ASemaphoreIsReservedOnlyIfAllOfItsHoldersHaveFinished) {
  const auto client = patient_client(server.address());
  for (const std::string key : {"first", "second"}) {
    mcl::Lock first(client, key, {.timeout = 1h, .slots = 2, .at_least = 1h, .note = "first"});
    mcl::Lock second(client, key, {.timeout = 1h, .slots = 2, .at_least = 1h, .note = "second"});
    first.lock();
    second.lock();
    const auto prompt = [&] {
      const std::size_t before = shell.output().size();
      shell.type("$P break " + key + "; echo sta''tus=$?\n");
      EXPECT_TRUE(shell.says_after(before, "[y/N]"));
      shell.type("n\n");
      EXPECT_TRUE(shell.says_after(before, "status=1"));
      return shell.output().substr(before);
    };
    EXPECT_FALSE(prompt().contains("eserv"));

    (key == "first" ? first : second).unlock();
    EXPECT_EQ(inspect(key)["state"], "held");
    EXPECT_EQ(Json::parse(run({"list", "--json"}).output).at(0)["state"], "held");
    const std::string table = run({"list"}).output;
    EXPECT_FALSE(table.contains("(reserved)") || table.contains('"' + key + '"')) << table;
    EXPECT_PRED_FORMAT2(testing::IsSubstring, "\nreserved   by ", run({"inspect", key}).output);
    const std::string mixed = prompt();
    EXPECT_TRUE(mixed.contains("Kill the holder") && mixed.contains("job run again")) << mixed;
    EXPECT_PRED_FORMAT2(testing::IsSubstring, '"' + key + "\" (1 of 2 holders)", mixed);

    (key == "first" ? second : first).unlock();
    EXPECT_EQ(inspect(key)["state"], "reserved");
    EXPECT_PRED_FORMAT2(testing::IsSubstring, "(reserved)", run({"list"}).output);
    const std::string finished = prompt();
    EXPECT_FALSE(finished.contains("Kill the holder") || finished.contains("holders)")) << finished;
    EXPECT_EQ(run({"break", key, "--yes"}).status, 0);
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

}  // namespace
}  // namespace break_test
