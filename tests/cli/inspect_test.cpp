// `inspect`: the holder and the waiters of one key, and a restart guard.
#include <gtest/gtest.h>
#include <unistd.h>

#include <sstream>
#include <string>

#include "cli/cli_fixture.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/patient_client.hpp"

namespace inspect_test {
namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

TEST_F(Cli, ALockWhoseLeaseIsOverIsFree) {
  EXPECT_EQ(run({"run", "warm", "--", "true"}).status, 0);
  const long now = server.counted({"time"});
  const std::string record = "mcl2 " + std::to_string(now + 7'200) +
                             " +dead.1:x:1000:" + std::to_string(now - 10) + ":0:1:-:-@h:1:1";
  (void)server.ask("set memcachedlock:job 0 0 " + std::to_string(record.size()) + "\r\n" + record);
  EXPECT_EQ(run({"inspect", "job"}).status, 1);
  EXPECT_EQ(run({"list", "--names"}).output, "");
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
  expect_note("for 30 s after the next lock attempt");
  EXPECT_EQ(server.counted({"curr_items"}), 0);
}

TEST_F(CliOutage, AGuardIsShownAfterAFlushUntilItEnds) {
  ASSERT_EQ(run({"run", "job", "--", "true"}).status, 0);
  server.flush();
  expect_note("and flushed since then (unless it runs with -F)");
  ASSERT_EQ(run({"run", "job", "--", "true"}).status, 0);
  set_first_use(-3'600);  // keeps the guard at its beginning, however slow the machine is
  expect_note("from acquiring locks for about 30 s more");
  set_first_use(60);
  EXPECT_EQ(run({"inspect", "job"}).errors, "");
  EXPECT_TRUE(Json::parse(run({"doctor", "--json"}).output)[0].at("restart_guard").is_null());
}

TEST_F(CliOutage, TheGuardOfALongLeaseIsShown) {
  server.ask("flush_all");
  ASSERT_EQ(run({"run", "job", "--lease", "6h", "--", "true"}).status, 0);
  set_first_use(5'400);
  expect_note("and flushed at least 1 h 3");
  expect_note("their lease exceeds 1 h 3");
}

}  // namespace
}  // namespace inspect_test
