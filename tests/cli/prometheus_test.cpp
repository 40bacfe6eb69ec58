// Metrics as Prometheus itself sees them, and the rules and the dashboard that use them.
#include "memcachedlock/prometheus.hpp"

#include <gtest/gtest.h>
#include <prometheus/exposer.h>
#include <prometheus/registry.h>
#include <prometheus/text_serializer.h>

#include <algorithm>
#include <fstream>
#include <memory>
#include <nlohmann/json.hpp>
#include <regex>
#include <set>
#include <string>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/local_server.hpp"
#include "support/lock_once.hpp"
#include "support/need_program.hpp"
#include "support/patient_client.hpp"
#include "support/program.hpp"
#include "support/queued.hpp"
#include "support/reserved_port.hpp"
#include "support/temporary_directory.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;
using Json = nlohmann::json;

namespace {

struct Conflict {};

class Metrics : public testing::Test {
 protected:
  Metrics() {
    options.observer = std::make_shared<mcl::PrometheusObserver>(registry, 2);
    options.connect_timeout = options.operation_timeout = patience;
    options.restart_window = test_window;
  }
  [[nodiscard]] mcl::MemcachedClient client() const {
    return mcl::MemcachedClient(server.address(), options);
  }
  /// The value of a series, or -1 if there is none.
  [[nodiscard]] double value(const std::string& series) const {
    const std::string text = '\n' + exposition();
    const auto found = text.find('\n' + series + ' ');
    return found == std::string::npos ? -1 : std::stod(text.substr(found + series.size() + 2));
  }
  [[nodiscard]] std::string exposition() const {
    return prometheus::TextSerializer().Serialize(registry->Collect());
  }

  LocalServer server;
  std::shared_ptr<prometheus::Registry> registry = std::make_shared<prometheus::Registry>();
  mcl::ClientOptions options;
};

/// Causes each event that is counted.
void make_all_events(LocalServer& server, const mcl::MemcachedClient& client) {
  {
    mcl::Lock first(client, "first");  // so that the server knows a list
    ASSERT_TRUE(first.try_lock());
    const LocalServer another;
    const mcl::MemcachedClient other(server.address() + "," + another.address(), client.options());
    EXPECT_THROW((void)mcl::Lock(other, "a", {.scope = "s"}).try_lock(), mcl::ServersDiffer);
  }
  {
    mcl::Lock lock(client, "a", {.scope = "s"});
    lock.lock();
    ASSERT_TRUE(lock.extend());
    mcl::Lock other(client, "a", {.scope = "s"});
    ASSERT_FALSE(other.try_lock());
    std::stop_source stop;
    stop.request_stop();
    EXPECT_THROW(other.lock(stop.get_token()), mcl::Cancelled);
    std::thread waiter([&] {
      mcl::Lock third(client, "a", {.scope = "s"});
      third.lock();
    });
    EXPECT_TRUE(eventually([&] { return server.get("memcachedlock:s^a") != ""; }));
    lock.unlock();
    waiter.join();
  }
  int runs = 0;
  auto write = mcl::with_zlock<Conflict>(
      client, [] { return std::string("z"); },
      [&] {
        if (++runs == 1) throw Conflict();
      },
      mcl::ZLockOptions{.scope = "s"});
  write();
  {
    mcl::Lock lost(client, "b", {.scope = "s"});
    lost.lock();
    (void)server.ask("delete memcachedlock:s^b\r\n");
    EXPECT_EQ(lost.release(), mcl::Release::lost);
  }
  server.stop();
  EXPECT_THROW(lock_once(mcl::Lock(client, "a", {.scope = "s"})), mcl::Unavailable);
  write();  // runs without the lock
  server.start();
  mcl::Lock again(client, "a", {.scope = "s", .restart_guard = mcl::RestartGuard::off});
  again.lock();
}

/// Grants a lock to a waiter in the queue. The grant is not counted if the waiter holds the lock
/// before the answer to its first request comes.
void let_one_in(const LocalServer& server, const mcl::MemcachedClient& client) {
  mcl::RLock holder(client, "q", {.owner = mcl::OwnerId::unique()});
  holder.lock();
  const std::jthread waiter(
      [&] { lock_once(mcl::RLock(client, "q", {.owner = mcl::OwnerId::unique()})); });
  EXPECT_TRUE(eventually([&] { return queued(server, "q") == 1; }));
  holder.unlock();
}

TEST_F(Metrics, CountWhatHappens) {
  make_all_events(server, client());
  const std::string lock = R"({lock="lock",mode="exclusive",scope="s"})";
  const auto outcome = [&](const std::string& type, const std::string& name) {
    return value("memcachedlock_acquisitions_total{lock=\"" + type +
                 "\",mode=\"exclusive\",outcome=\"" + name + "\",scope=\"s\"}");
  };
  EXPECT_EQ(outcome("lock", "acquired"), 4);
  EXPECT_EQ(outcome("lock", "timed_out"), 1);
  EXPECT_EQ(outcome("lock", "cancelled"), 1);
  EXPECT_EQ(outcome("lock", "unavailable"), 2);
  EXPECT_EQ(outcome("zlock", "acquired"), 1);
  EXPECT_EQ(outcome("zlock", "unlocked"), 1);
  EXPECT_EQ(value("memcachedlock_held" + lock), 0);
  EXPECT_EQ(value("memcachedlock_waiting" + lock), 0);
  EXPECT_EQ(value("memcachedlock_lost_total" + lock), 1);
  EXPECT_GE(value("memcachedlock_extended_total" + lock), 1);
  EXPECT_GE(value("memcachedlock_contended_total" + lock), 1);
  EXPECT_EQ(value("memcachedlock_wait_seconds_count" + lock), 4);
  EXPECT_EQ(value("memcachedlock_hold_seconds_count" + lock), 3);
  EXPECT_EQ(value(R"(memcachedlock_conflicts_total{lock="zlock",mode="exclusive",scope="s"})"), 1);
  EXPECT_EQ(value(R"(memcachedlock_retries_total{lock="zlock",mode="exclusive",scope="s"})"), 1);
  const std::string at = "{server=\"" + server.address() + "\"}";
  EXPECT_GE(value("memcachedlock_unavailable_total" + at), 2);
  EXPECT_EQ(value("memcachedlock_restarts_total" + at), 1);
  EXPECT_GE(value("memcachedlock_round_trip_seconds_count" + at), 10);
  EXPECT_EQ(exposition().find("\"a\""), std::string::npos);  // never the key
}

TEST_F(Metrics, CountWarningsBesideALogger) {
  auto lines = std::make_shared<std::vector<std::string>>();
  options.observer = std::make_shared<mcl::WarningObserver>(
      options.observer, [lines](mcl::WarningKind kind, std::string_view line) {
        if (kind == mcl::WarningKind::not_held) lines->emplace_back(line);
      });
  mcl::Lock lock(client(), "warned");
  lock.lock();
  for (int count = 0; count < 3; ++count) lock.unlock();

  EXPECT_EQ(value("memcachedlock_warnings_total{kind=\"not_held\"}"), 2);
  EXPECT_EQ(value("memcachedlock_warnings_total{kind=\"deadlock\"}"), 0);
  EXPECT_EQ(value("memcachedlock_misused_total{lock=\"lock\",mode=\"exclusive\",scope=\"\"}"), 2);
  EXPECT_EQ(*lines, std::vector<std::string>{
                        "memcachedlock: unlock() has no effect: \"warned\" is not held"});
}

TEST_F(Metrics, CountersBeginAtZero) {
  lock_once(mcl::Lock(client(), "a"));
  const std::string at = "server=\"" + server.address() + "\"}";
  for (const std::string name : {"restarts_total{", "servers_differ_total{", "servers_moved_total{",
                                 "unavailable_total{", R"(grants_total{how="told",)",
                                 R"(grants_total{how="found",)", R"(grants_total{how="late",)"}) {
    EXPECT_EQ(value("memcachedlock_" + name + at), 0) << name;
  }
  const auto outcome = [&](std::string_view name) {
    return value(R"(memcachedlock_acquisitions_total{lock="lock",mode="exclusive",outcome=")" +
                 std::string(name) + R"(",scope=""})");
  };
  EXPECT_EQ(outcome("unlocked"), 0);
  for (int reason = 1; to_string(static_cast<mcl::GiveUp>(reason)) != "unknown"; ++reason) {
    EXPECT_EQ(outcome(to_string(static_cast<mcl::GiveUp>(reason))), 0) << reason;
  }
}

TEST_F(Metrics, GaugesShowWhatIsHeldAndWaitedForNow) {
  const auto gauge = [&](const std::string& name) {
    return value("memcachedlock_" + name + R"({lock="lock",mode="exclusive",scope=""})");
  };
  mcl::Lock lock(client(), "a");
  lock.lock();
  EXPECT_EQ(gauge("held"), 1);
  std::thread waiter([&] {
    mcl::Lock other(client(), "a");
    other.lock();
    // A holder that hands the lock over reports that after the next one has begun.
    EXPECT_TRUE(eventually([&] { return gauge("held") == 1; }));
    EXPECT_EQ(gauge("waiting"), 0);
  });
  EXPECT_TRUE(eventually([&] { return gauge("waiting") == 1; }));
  lock.unlock();
  waiter.join();
  EXPECT_EQ(gauge("held"), 0);
}

TEST_F(Metrics, ShowTheOldestHoldAndWaitWhileTheyLast) {
  const auto since = [&](const std::string& what) {
    return value("memcachedlock_" + what +
                 R"(_since_seconds{lock="lock",mode="exclusive",scope=""})");
  };
  const auto now = [] {
    return std::chrono::duration<double>(std::chrono::system_clock::now().time_since_epoch())
        .count();
  };
  const double begin = now();
  mcl::Lock hangs(client(), "a");
  hangs.lock();
  const double held = now();
  std::stop_source stop;
  const std::jthread waiter(
      [&] { EXPECT_THROW(lock_once(mcl::Lock(client(), "a"), stop.get_token()), mcl::Cancelled); });
  EXPECT_TRUE(eventually([&] { return since("waiting") > 0; }));
  const double waiting = since("waiting");
  // Holds and waits that begin later and end earlier change nothing.
  EXPECT_FALSE(mcl::Lock(client(), "a").try_lock_for(20ms));
  lock_once(mcl::Lock(client(), "b"));
  EXPECT_GE(since("held"), begin);
  EXPECT_LE(since("held"), held);
  EXPECT_EQ(since("waiting"), waiting);
  EXPECT_GE(waiting, held);
  stop.request_stop();
  EXPECT_TRUE(eventually([&] { return since("waiting") == 0; }));
  hangs.unlock();
  EXPECT_EQ(since("held"), 0);
}

TEST_F(Metrics, OmitTheWaitOfAStandby) {
  const auto figure = [&](const std::string& name) {
    return value("memcachedlock_" + name + R"({lock="lock",mode="exclusive",scope=""})");
  };
  mcl::Lock leader(patient_client(server.address()), "key", {.renew = true});
  leader.lock();
  const mcl::LockedWorker standby(client(), "key", [](const std::stop_token&) {}, {.pause = 1h});
  ASSERT_TRUE(eventually([&] { return figure("contended_total") == 1; }));
  EXPECT_EQ(figure("waiting"), 0);
  EXPECT_EQ(figure("waiting_since_seconds"), 0);

  leader.unlock();
  ASSERT_TRUE(eventually([&] { return figure("terms_total") == 1; }));
  EXPECT_EQ(figure("waiting"), 0);
  EXPECT_EQ(figure("wait_seconds_count"), 0);
}

TEST_F(Metrics, KeepTheOldestHoldAmongLocksWithoutTokens) {
  const std::string series =
      R"(memcachedlock_held_since_seconds{lock="lock",mode="exclusive",scope=""})";
  options.observer->on_event({.kind = mcl::EventKind::acquired});
  const double oldest = value(series);
  std::this_thread::sleep_for(10ms);
  options.observer->on_event({.kind = mcl::EventKind::acquired});
  options.observer->on_event({.kind = mcl::EventKind::released});
  EXPECT_EQ(value(series), oldest);
}

TEST_F(Metrics, KnowModesAndLeaders) {
  mcl::Lock reading(client(), "a", {.mode = mcl::Mode::shared});
  mcl::Lock slot(client(), "b", {.slots = 3});
  reading.lock();
  slot.lock();
  EXPECT_EQ(value(R"(memcachedlock_held{lock="lock",mode="shared",scope=""})"), 1);
  EXPECT_EQ(value(R"(memcachedlock_held{lock="lock",mode="slots",scope=""})"), 1);
  EXPECT_THROW((void)mcl::Lock(client(), "b", {.slots = 2}).try_lock(), mcl::SlotsDiffer);
  EXPECT_EQ(value("memcachedlock_acquisitions_total"
                  R"({lock="lock",mode="slots",outcome="refused",scope=""})"),
            1);
  const std::string labels = R"({lock="lock",mode="exclusive",scope=""})";
  {
    const mcl::LockedWorker worker(client(), "c", [](const std::stop_token& stop) {
      while (!stop.stop_requested()) std::this_thread::sleep_for(1ms);
    });
    EXPECT_TRUE(eventually([&] { return value("memcachedlock_leading" + labels) == 1; }));
    EXPECT_EQ(value("memcachedlock_terms_total" + labels), 0);
    EXPECT_EQ(value("memcachedlock_held" + labels), 1);
    EXPECT_EQ(value("memcachedlock_held_since_seconds" + labels), 0);
  }
  EXPECT_EQ(value("memcachedlock_held" + labels), 0);
  EXPECT_EQ(value("memcachedlock_leading" + labels), 0);
  EXPECT_EQ(value("memcachedlock_terms_total" + labels), 1);
}

TEST_F(Metrics, AReleaseThatIsNotAnsweredEndsTheHoldingToo) {
  options.operation_timeout = limit_of_hangs;
  mcl::Lock lock(client(), "a");
  until_answered([&] { lock.lock(); });
  server.pause();
  EXPECT_EQ(lock.release(), mcl::Release::unavailable);
  server.resume();
  EXPECT_EQ(value(R"(memcachedlock_held{lock="lock",mode="exclusive",scope=""})"), 0);
}

TEST_F(Metrics, ScopesAreBounded) {
  for (const std::string scope : {"one", "two", "three", "four", "one"}) {
    mcl::Lock lock(client(), "a", {.scope = scope});
    lock.lock();
  }
  const auto acquired = [&](const std::string& scope) {
    return value(
        R"(memcachedlock_acquisitions_total{lock="lock",mode="exclusive",outcome="acquired",scope=")" +
        scope + "\"}");
  };
  EXPECT_EQ(acquired("one"), 2);
  EXPECT_EQ(acquired("two"), 1);
  EXPECT_EQ(acquired("other"), 2);
  EXPECT_EQ(acquired("three"), -1);
}

TEST_F(Metrics, PrometheusScrapesThemAndTheDashboardAsksForNoOthers) {
  need_program("prometheus");
  need_program("curl");
  make_all_events(server, client());
  EXPECT_TRUE(eventually([&] {
    let_one_in(server, client());
    return exposition().find("memcachedlock_grants_total{") != std::string::npos;
  }));
  // A hold and a wait that last while Prometheus scrapes.
  mcl::Lock hangs(client(), "hangs", {.scope = "s"});
  hangs.lock();
  const std::jthread waiter([&] { lock_once(mcl::Lock(client(), "hangs", {.scope = "s"})); });
  const std::unique_lock until_the_end(hangs, std::adopt_lock);

  prometheus::Exposer exposer("127.0.0.1:0");
  exposer.RegisterCollectable(registry);
  const TemporaryDirectory directory;
  std::ofstream(directory.path() + "/prometheus.yml")
      << "global: {scrape_interval: 1s, evaluation_interval: 1s}\n"
      << "rule_files: [" << MEMCACHEDLOCK_MONITORING << "/alerts.yml]\n"
      << "scrape_configs: [{job_name: test, static_configs: [{targets: ['127.0.0.1:"
      << exposer.GetListeningPorts().front() << "']}]}]\n";
  const std::string listen = "127.0.0.1:" + std::to_string(reserve_port());
  const Program prometheus({"prometheus", "--config.file=" + directory.path() + "/prometheus.yml",
                            "--storage.tsdb.path=" + directory.path() + "/data",
                            "--web.listen-address=" + listen, "--log.level=error"});
  const auto query = [&](const std::string& expression) {
    const Ended ended = Program({"curl", "-s", "-G", "--data-urlencode", "query=" + expression,
                                 "http://" + listen + "/api/v1/query"})
                            .wait();
    const Json answer = Json::parse(ended.output, nullptr, false);
    if (answer.is_discarded() || answer["status"] != "success") return Json::array();
    return answer["data"]["result"];
  };
  Json lost;
  const std::string of_locks = "memcachedlock_lost_total{scope=\"s\",lock=\"lock\"}";
  ASSERT_TRUE(eventually([&] { return !(lost = query(of_locks)).empty(); }));
  EXPECT_EQ(lost[0]["value"][1], "1");

  // Each metric that the dashboard and the rules use must exist.
  std::string text;
  for (const std::string name : {"dashboard.json", "alerts.yml"}) {
    std::ifstream in(std::string(MEMCACHEDLOCK_MONITORING) + '/' + name);
    text.append(std::istreambuf_iterator<char>(in), {});
  }
  std::set<std::string> asked;
  const std::regex name("memcachedlock_[a-z_]+");
  for (std::sregex_iterator at(text.begin(), text.end(), name), end; at != end; ++at) {
    asked.insert(at->str());
  }
  EXPECT_GE(asked.size(), 12U);
  for (const std::string& metric : asked) {
    EXPECT_TRUE(eventually([&] { return !query(metric).empty(); })) << metric;
  }
  const Json dashboard =
      Json::parse(std::ifstream(std::string(MEMCACHEDLOCK_MONITORING) + "/dashboard.json"));
  for (const Json& panel : dashboard["panels"]) {
    for (const Json& target : panel["targets"]) {
      std::string expression = target["expr"];
      expression = std::regex_replace(expression, std::regex("\\$__rate_interval"), "1m");
      expression = std::regex_replace(expression, std::regex("\\$scope"), ".*");
      Json result;
      EXPECT_TRUE(eventually([&] { return !(result = query(expression)).empty(); })) << expression;
      const std::string legend = target.value("legendFormat", "");
      const std::regex label("\\{\\{([a-z]+)\\}\\}");
      for (std::sregex_iterator at(legend.begin(), legend.end(), label), end; at != end; ++at) {
        // Prometheus drops empty labels, so the label need not be in each series.
        EXPECT_TRUE(std::any_of(result.begin(), result.end(), [&](const Json& series) {
          return series["metric"].contains((*at)[1].str());
        })) << expression;
      }
    }
  }
}

TEST(Dashboard, ContentionCountsRejectedCalls) {
  need_program("promtool");
  const Json dashboard =
      Json::parse(std::ifstream(std::string(MEMCACHEDLOCK_MONITORING) + "/dashboard.json"));
  std::string expression;
  for (const Json& panel : dashboard["panels"]) {
    if (panel["title"] == "Contention") expression = panel["targets"][0]["expr"];
  }
  expression = std::regex_replace(expression, std::regex("\\$__rate_interval"), "2m");
  expression = std::regex_replace(expression, std::regex("\\$scope"), ".*");

  // In the scope "hung", the holder never releases the lock, so every new call is rejected.
  const TemporaryDirectory directory;
  const std::string path = directory.path() + "/test.yml";
  std::ofstream(path) << R"(
tests:
  - interval: 1m
    input_series:
      - {series: 'memcachedlock_contended_total{scope="calm"}', values: 0+10x5}
      - {series: 'memcachedlock_acquisitions_total{scope="calm",outcome="acquired"}', values: 0+100x5}
      - {series: 'memcachedlock_acquisitions_total{scope="calm",outcome="overloaded"}', values: 0x5}
      - {series: 'memcachedlock_contended_total{scope="burst"}', values: 0+100x5}
      - {series: 'memcachedlock_acquisitions_total{scope="burst",outcome="acquired"}', values: 0+100x5}
      - {series: 'memcachedlock_acquisitions_total{scope="burst",outcome="overloaded"}', values: 0+900x5}
      - {series: 'memcachedlock_contended_total{scope="hung"}', values: 7x5}
      - {series: 'memcachedlock_acquisitions_total{scope="hung",outcome="overloaded"}', values: 0+900x5}
    promql_expr_test:
      - eval_time: 5m
        exp_samples:
          - {labels: '{scope="calm"}', value: 10}
          - {labels: '{scope="burst"}', value: 100}
          - {labels: '{scope="hung"}', value: 100}
        expr: )" << Json("round(100 * (" + expression + "))");
  const Ended ended = Program({"promtool", "test", "rules", path}).wait();
  EXPECT_EQ(ended.status, 0) << ended.output << ended.errors;
}

}  // namespace
