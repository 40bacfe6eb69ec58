// The command-line tool in best-effort mode.
#include <gtest/gtest.h>

#include <atomic>
#include <chrono>
#include <ctime>
#include <memory>
#include <stdexcept>
#include <string>

#include "cli/cli_fixture.hpp"
#include "faults/has_sasl.hpp"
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
  expect_result(ended, 0,
                GetParam() == ProxyKind::twemproxy ? "not checked: clocks and version"
                                                   : "not checked: other clients' clocks");
  EXPECT_EQ(ended.errors, "");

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

TEST(BestEffortCli, DoctorRejectsALoadBalancerThatStartsWithOneNode) {
  const LocalServer first;
  const LocalServer second;
  std::atomic<int> add_count{0};
  FaultProxy proxy(first.port());
  proxy.follow([&](const std::string& request) {
    if (request.starts_with("add ") && ++add_count == 3) proxy.take_turns_with(second.port());
    return std::string();
  });
  const Ended ended = run_best_effort(proxy.address(), {"doctor"});
  expect_result(ended, 2, "like a load balancer");
  EXPECT_FALSE(contains(ended.output, "not checked"));
}

std::string problem_of(const FaultProxy& proxy) {
  const auto client = patient_client(proxy.address(), {.best_effort = true});
  return memcachedlock::diagnose(client, client.servers().front(), 1).problem();
}

TEST(BestEffortDiagnosis, RejectsAProxyThatRewritesTtls) {
  const LocalServer server;
  FaultProxy proxy(server.port());
  proxy.follow([](std::string& request) {
    if (request.starts_with("cas ")) {
      const auto ttl = request.find(" 0 ") + 3;
      request.replace(ttl, request.find(' ', ttl) - ttl, "300");
    }
    return std::string();
  });
  EXPECT_TRUE(contains(problem_of(proxy), "rewrite TTLs"));
}

TEST(BestEffortDiagnosis, RejectsAServerThatStoresNothing) {
  const LocalServer server;
  FaultProxy proxy(server.port());
  proxy.follow([](std::string& request) {
    if (request.starts_with("add ")) request.replace(0, 3, "replace");
    return std::string();
  });
  EXPECT_TRUE(contains(problem_of(proxy), "does not retain"));
}

TEST(BestEffortDiagnosis, ToleratesAnEvictionAtAnyStep) {
  const LocalServer server;
  for (int step = 0; step < 8; ++step) {
    std::atomic<int> read_count{0};
    FaultProxy proxy(server.port());
    proxy.follow([&](std::string& request) {
      const auto gets = request.find("gets ");
      if (gets != std::string::npos && read_count++ == step) {
        const auto key = gets + 5;
        request.insert(gets, "delete " +
                                 request.substr(key, request.find_first_of(" \r", key) - key) +
                                 " noreply\r\n");
      }
      return std::string();
    });
    EXPECT_EQ(problem_of(proxy), "") << step;
  }
}

TEST(BestEffortDiagnosis, DoesNotBlameTtlsForAStaleCasId) {
  const LocalServer server;
  FaultProxy proxy(server.port());
  proxy.follow([](std::string& request) {
    if (request.starts_with("cas ")) request.insert(request.find('\r'), "0");
    return std::string();
  });
  EXPECT_EQ(problem_of(proxy), "");
}

/// Runs `doctor` on a server that reports this version and clock.
Ended doctor_with_stats(const std::string& version, int seconds_ahead) {
  const LocalServer server;
  FaultProxy proxy(server.port());
  proxy.follow([&](std::string& request) {
    if (!request.starts_with("stats")) return std::string();
    request.clear();
    return "STAT version " + version + "\r\nSTAT time " +
           std::to_string(std::time(nullptr) + seconds_ahead) + "\r\nEND\r\n";
  });
  return run_best_effort(proxy.address(), {"doctor"});
}

TEST(BestEffortCli, DoctorWarnsAboutAnOldMemcached) {
  expect_result(doctor_with_stats("1.5.22", 0), 1, "older than 1.6");
  for (const char* const version : {"1.6.0", "1.10.1"})
    EXPECT_FALSE(contains(doctor_with_stats(version, 0).output, "older than"));
}

TEST(BestEffortCli, DoctorComparesTheClocks) {
  for (const int seconds_ahead : {-5, 600})
    expect_result(doctor_with_stats("1.6.18", seconds_ahead), 1, "skew between clients");
}

TEST(BestEffortCli, DoctorSaysThatMemcachedKeepsItsOldClock) {
  expect_result(doctor_with_stats("1.6.18", 600), 1, "already synchronized, restart memcached");
}

TEST_F(Cli, RunNamesClockSkewForALossOnlyInBestEffortMode) {
  for (const std::string mode : {"on", "off"}) {
    for (const bool waits_for_renewal : {true, false}) {
      const std::string command = waits_for_renewal ? "exec sleep 60" : "read line";
      Program holder(line({"--best-effort=" + mode, "run", "key", "--lease",
                           waits_for_renewal ? "6s" : "1h", "-c", "echo held; " + command}));
      ASSERT_TRUE(holder.says("held"));
      (void)run({"break", "key", "--yes"});
      if (!waits_for_renewal) holder.type("\n");
      const Ended ended = holder.wait();
      expect_result(ended, 75, "was lost");
      EXPECT_EQ(static_cast<bool>(contains(ended.errors, "clock skew")), mode == "on");
    }
  }
}

TEST_F(Cli, LossWarningNamesClockSkewOnlyInBestEffortMode) {
  struct LossObserver final : memcachedlock::Observer {
    void on_event(const memcachedlock::Event& /*event*/) override {}
    void on_warning(memcachedlock::WarningKind kind, std::string_view text) override {
      if (kind == memcachedlock::WarningKind::lost_lease) warning = text;
    }
    std::string warning;
  };
  using std::chrono::hours;
  for (const bool is_best_effort : {true, false}) {
    for (const hours first_lease : {hours(1), hours(2)}) {
      const auto observer = std::make_shared<LossObserver>();
      const auto client =
          patient_client(server.address(), {.observer = observer, .best_effort = is_best_effort});
      memcachedlock::ZLock<std::range_error> lock(
          client, "key", {.timeout = hours(2), .first_lease = first_lease});
      lock.lock();
      (void)run({"break", "key", "--yes"});
      EXPECT_FALSE(lock.extend());
      lock.unlock();
      EXPECT_EQ(static_cast<bool>(contains(observer->warning, "first_lease")),
                first_lease == hours(1));
      EXPECT_EQ(static_cast<bool>(contains(observer->warning, "clock skew")), is_best_effort)
          << observer->warning;
    }
  }
}

TEST_P(ProxiedCli, NamesTheProtocolIfSaslFails) {
  if (!has_sasl()) GTEST_SKIP() << without_sasl;
  // The probe that finds the cause can time out on a loaded machine.
  Ended ended;
  EXPECT_TRUE(eventually([&] {
    ended = Program(command_line(proxy.address(), {"--best-effort", "--sasl-user", "locker",
                                                   "--request-timeout", "2s", "doctor"}),
                    {{"MEMCACHEDLOCK_PASSWORD", "secret"}})
                .wait();
    return static_cast<bool>(contains(ended.output, "without SASL"));
  })) << ended.output;
}

TEST_P(ProxiedCli, OffOverridesTheVariableWhichIsThenNotRecommended) {
  const auto errors_with = [&](const char* setting) {
    return Program(command_line(proxy.address(),
                                {"--best-effort=off", "run", "key", "-n", "--", "true"}),
                   {{"MEMCACHEDLOCK_BEST_EFFORT", setting}})
        .wait()
        .errors;
  };
  EXPECT_TRUE(contains(errors_with("on"), "(--best-effort, because this client's options"));
  EXPECT_TRUE(contains(errors_with("off"), "(--best-effort or MEMCACHEDLOCK_BEST_EFFORT=on)"));
}

TEST_F(Cli, HidesAnExpiredHolderWhoseItemRemains) {
  const std::string end = std::to_string(std::time(nullptr) - 5);
  const std::string record = "mcl2 " + end + " +dead.1:x:1000:" + end + ":0:1:-:-@host:1:1";
  ASSERT_TRUE(contains(server.ask("set memcachedlock:key 0 0 " + std::to_string(record.size()) +
                                  "\r\n" + record + "\r\n"),
                       "STORED"));
  expect_result(run({"--best-effort", "inspect", "key"}), 1, "key is free");
  EXPECT_EQ(Json::parse(run({"--best-effort", "list", "--json"}).output).size(), 0U);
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

TEST(BestEffortCli, IsRecommendedForAServerThatEvicts) {
  const LocalServer server({"-m", "8"});
  fill_until_eviction(server);
  for (const Words& words : {Words{"run", "key", "--", "echo", "ran"},
                             Words{"run", "a", "--also=b", "--", "echo", "ran"}}) {
    const Ended refused = run_at(server.address(), words);
    for (const char* const part : {"has evicted items", "-M", "MEMCACHEDLOCK_BEST_EFFORT"})
      expect_result(refused, 78, part);
    EXPECT_EQ(refused.output, "");

    const Ended accepted = run_best_effort(server.address(), words);
    expect_result(accepted, 0, "ran\n");
    EXPECT_EQ(accepted.errors, "");
  }
}

}  // namespace
}  // namespace best_effort_test
