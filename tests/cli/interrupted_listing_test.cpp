// memcached 1.6.19 to 1.6.25 can crash if a client disconnects during a key listing, so the tool
// lets its listings finish before it exits.
#include <gtest/gtest.h>

#include <atomic>
#include <chrono>
#include <csignal>
#include <string>
#include <thread>

#include "cli/cli_fixture.hpp"
#include "support/fault_proxy.hpp"

namespace interrupted_listing_test {
namespace {

using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;

/// Its proxies withhold every key listing while `is_stalled` is set.
class InterruptedListing : public Cli {
 protected:
  InterruptedListing() {
    (void)server.ask("set memcachedlock:job 0 0 " + std::to_string(record.size()) + "\r\n" +
                     record);
    for (FaultProxy* const one : {&proxy, &second_proxy}) {
      one->follow([this](std::string& request) {
        if (request.starts_with("lru_crawler")) {
          ++listings;
          while (is_stalled) std::this_thread::sleep_for(1ms);
        }
        return std::string();
      });
    }
  }
  ~InterruptedListing() override { is_stalled = false; }

  [[nodiscard]] static Words command(const std::string& servers, Words words) {
    words.insert(words.begin(), "--best-effort");
    return command_line(servers, words);
  }
  /// Waits until one more listing than before has begun.
  void await_listing() {
    EXPECT_TRUE(eventually([&] { return listings > 0; }));
    --listings;
  }

  const std::string record = "mcl2 0 ?process.1:x:3600000:0:0:1:-:-@host:1:1";
  std::atomic<int> listings = 0;
  std::atomic<bool> is_stalled = true;
  FaultProxy proxy{server.port()};
  FaultProxy second_proxy{server.port()};
};

TEST_F(InterruptedListing, GetsOneSecondToFinish) {
  for (const Words& words : {Words{"list"}, Words{"list", "--holder", "host:1"},
                             Words{"break", "--yes", "--holder", "host:1"}, Words{"top"}}) {
    Program tool(command(proxy.address(), words));
    await_listing();
    const auto signaled_at = Clock::now();
    tool.signal(SIGTERM);
    EXPECT_EQ(tool.wait().status, 128 + SIGTERM);
    EXPECT_GE(Clock::now() - signaled_at, 1s) << words[0];
    EXPECT_LT(Clock::now() - signaled_at, 25s) << words[0];
  }
}

TEST_F(InterruptedListing, GetsOneSecondAfterTheKeyQ) {
  Program top(command(proxy.address(), {"top"}), {}, Program::On::terminal);
  await_listing();
  const auto typed_at = Clock::now();
  top.type("q");
  EXPECT_EQ(top.wait().status, 0);
  EXPECT_GE(Clock::now() - typed_at, 1s);
}

TEST_F(InterruptedListing, BreaksNoLockAfterItHasFinished) {
  Program tool(command(proxy.address(), {"break", "--yes", "--holder", "host:1"}));
  await_listing();
  tool.signal(SIGTERM);
  is_stalled = false;
  const Ended ended = tool.wait();
  EXPECT_EQ(ended.status, 128 + SIGTERM);
  EXPECT_EQ(ended.output, "");
  EXPECT_EQ(server.get("memcachedlock:job"), record);
}

TEST_F(InterruptedListing, DefersNoSignalAfterItsEnd) {
  Program tool(command(server.address(), {"break", "--holder", "host:1"}), {},
               Program::On::terminal);
  ASSERT_TRUE(tool.says("[y/N]"));
  tool.signal(SIGTERM);
  ASSERT_TRUE(eventually([&] { return !is_running(tool.pid()); }));
  EXPECT_EQ(tool.wait().status, 128 + SIGTERM);
}

TEST_F(InterruptedListing, IsNotFollowedByThatOfTheNextServer) {
  for (const char* const name : {"list", "top"}) {
    // On a busy machine, the second listing can begin before the signal arrives.
    EXPECT_TRUE(eventually([&] {
      listings = 0;
      Program tool(command(proxy.address() + ',' + second_proxy.address(), {name}));
      await_listing();
      tool.signal(SIGTERM);
      tool.wait();
      return listings == 0;
    })) << name;
  }
}

TEST_F(InterruptedListing, IgnoresSignalsThatWouldNotTerminateTheTool) {
  Words words = command(proxy.address(), {"list"});
  words.insert(words.begin(), {"env", "--ignore-signal=HUP", "--block-signal=INT"});
  Program list(words);
  await_listing();
  // Pending signals are received in the order of their numbers, so the last one comes last.
  for (const int signal : {SIGHUP, SIGINT, SIGCHLD, SIGVTALRM}) list.signal(signal);
  EXPECT_EQ(list.wait().status, 128 + SIGVTALRM);
}

}  // namespace
}  // namespace interrupted_listing_test
