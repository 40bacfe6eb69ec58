// The command-line tool in best-effort mode.
#include <gtest/gtest.h>

#include <string>

#include "cli/cli_fixture.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/contains.hpp"
#include "support/fault_proxy.hpp"
#include "support/fill_until_eviction.hpp"
#include "support/local_proxy.hpp"
#include "support/patient_client.hpp"

namespace best_effort_test {
namespace {

Ended run_best_effort(const std::string& servers, Words words) {
  words.insert(words.begin(), "--best-effort");
  return run_at(servers, words);
}

void expect_result(const Ended& ended, int status, std::string_view text) {
  EXPECT_EQ(ended.status, status) << ended.output << ended.errors;
  EXPECT_TRUE(contains(ended.output + ended.errors, text));
}

class ProxiedCli : public testing::TestWithParam<ProxyKind> {
 protected:
  [[nodiscard]] Ended run(const Words& words) const {
    return run_best_effort(proxy.address(), words);
  }

  LocalProxy proxy{GetParam()};
  const memcachedlock::MemcachedClient client =
      patient_client(proxy.address(), {.best_effort = true});
};
INSTANTIATE_TEST_SUITE_P(BestEffort, ProxiedCli, both_proxies());

TEST_P(ProxiedCli, RunExportsNoTokenNotEvenAnInheritedOne) {
  for (const char* const option : {"--verbose", "--no-fork", "--also=other"}) {
    Program program(
        command_line(proxy.address(),
                     {"run", "key", option, "-c",
                      "echo ${MEMCACHEDLOCK_TOKEN-unset} ${MEMCACHEDLOCK_TOKENS-unset}"}),
        {{"MEMCACHEDLOCK_BEST_EFFORT", "on"},
         {"MEMCACHEDLOCK_TOKEN", "1"},
         {"MEMCACHEDLOCK_TOKENS", "1 2"}});
    const Ended ended = program.wait();
    expect_result(ended, 0, "unset unset\n");
    EXPECT_FALSE(contains(ended.errors, "token"));
  }
}

TEST_P(ProxiedCli, InspectsAndBreaks) {
  Program holder(
      command_line(proxy.address(), {"run", "key", "--best-effort", "-c", "echo held; read line"}));
  ASSERT_TRUE(holder.says("held"));
  EXPECT_EQ(run({"run", "key", "-n", "--", "true"}).status, 1);
  expect_result(run({"inspect", "key"}), 0, "none in best-effort mode");
  expect_result(run({"break", "key", "--yes"}), 0, "freed key");
  const Ended after_break = run({"inspect", "key"});
  expect_result(after_break, 1, "key is free");
  EXPECT_EQ(after_break.errors, "");
  holder.type("\n");
  expect_result(holder.wait(), 75, "lost");
}

TEST_P(ProxiedCli, ListAndTopNeedTheAddressesOfTheNodes) {
  memcachedlock::LockSet set(client, {"a", "b", "c", "d", "e", "f", "g", "h"}, {.renew = true});
  set.lock();
  expect_result(run({"list"}), 78, "nodes' own addresses");
  expect_result(run({"top", "-n", "1"}), 69, "nodes' own addresses");

  const std::string nodes = proxy.node_addresses();
  EXPECT_EQ(Json::parse(run_at(nodes, {"list", "--json"}).output).size(), 8U);
  // A client in the default mode stores a server list, which must not hide the proxy's keys.
  EXPECT_EQ(run_at(nodes, {"run", "other", "--", "true"}).status, 0);
  EXPECT_EQ(Json::parse(run_best_effort(nodes, {"list", "--json"}).output).size(), 8U);
  // `top` allows only 2 s per listing, which a loaded machine can exceed.
  EXPECT_TRUE(eventually([&] {
    return Json::parse(run_best_effort(nodes, {"top", "-n", "1", "--json"}).output)
               .at("locks")
               .size() == 8;
  }));

  EXPECT_EQ(set.release(), memcachedlock::Release::released);
  for (LocalServer& node : proxy.nodes) node.stop();
  expect_result(run({"list"}), 78, "nodes' own addresses");
}

TEST_P(ProxiedCli, DoctorPassesUntilANodeIsDown) {
  // A loaded machine can cause a warning about latency, but never an error.
  Ended ended;
  EXPECT_TRUE(eventually([&] { return (ended = run({"doctor"})).status != 1; }));
  expect_result(ended, 0, "fit for best-effort locks");
  const Json report = Json::parse(run({"doctor", "--json"}).output).at(0);
  EXPECT_TRUE(report.contains("round_trip_p50_us"));
  EXPECT_FALSE(report.contains("evictions"));

  proxy.nodes[0].stop();
  expect_result(run({"doctor"}), 2, "check the node");
  const Ended direct = run_best_effort(proxy.node_addresses(), {"doctor"});
  EXPECT_EQ(direct.status, 2);
  EXPECT_FALSE(contains(direct.output, "servers move"));
}

TEST_P(ProxiedCli, ServersShowExplainsThatNoListIsStored) {
  expect_result(run({"servers", "show"}), 0, "neither store nor follow");
}

TEST(BestEffortCli, DoctorRejectsSeveralServerConnections) {
  for (const char* const setting : {"server_connections: 2", "server_connections: 4"}) {
    const LocalProxy proxy(ProxyKind::twemproxy, setting);
    expect_result(run_best_effort(proxy.address(), {"doctor"}), 2, "server_connections");
  }
}

TEST(BestEffortCli, DoctorRejectsRandomRouting) {
  const LocalProxy proxy(ProxyKind::twemproxy, "distribution: random");
  expect_result(run_best_effort(proxy.address(), {"doctor"}), 2, "a single node");
}

TEST(BestEffortCli, DoctorDetectsASecondHolder) {
  const LocalServer server;
  FaultProxy proxy(server.port());
  proxy.follow([](std::string& request) {
    if (const auto add = request.find("add memcachedlock:"); add != std::string::npos)
      request.replace(add, 3, "set");
    return std::string();
  });
  expect_result(run_best_effort(proxy.address(), {"doctor"}), 2, "two clients acquired");
}

TEST(BestEffortCli, RejectsInvalidUseWithoutARequest) {
  LocalServer server;
  server.stop();
  for (const Words& words : {Words{"run", "key", "--majority", "--", "true"},
                             Words{"run", "key", "--strict", "--", "true"},
                             Words{"run", "key", "--strict", "--no-fork", "--", "true"},
                             Words{"servers", "move", "--to", server.address()}}) {
    expect_result(run_best_effort(server.address(), words), 64,
                  "best-effort mode does not support");
  }
  Program bad_value(command_line(server.address(), {"list"}),
                    {{"MEMCACHEDLOCK_BEST_EFFORT", "maybe"}});
  expect_result(bad_value.wait(), 64, "on or off");
}

TEST(BestEffortCli, IsRecommendedForAServerThatEvictsOnlyWithVerbose) {
  const LocalServer server({"-m", "8"});
  fill_until_eviction(server);
  EXPECT_EQ(run_at(server.address(), {"run", "key", "--", "true"}).errors, "");
  expect_result(run_at(server.address(), {"run", "key", "--verbose", "--", "true"}), 0,
                "has evicted items");
  expect_result(run_at(server.address(), {"run", "a", "--also=b", "--verbose", "--", "true"}), 0,
                "has evicted items");
}

}  // namespace
}  // namespace best_effort_test
