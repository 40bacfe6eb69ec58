// `doctor`: whether the servers are fit for locks.
#include <gtest/gtest.h>

#include <atomic>
#include <deque>
#include <format>
#include <map>
#include <sstream>
#include <string>
#include <vector>

#include "cli/cli_fixture.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/certificates.hpp"
#include "support/contains.hpp"
#include "support/fault_proxy.hpp"
#include "support/fill_until_eviction.hpp"
#include "support/patient_client.hpp"

namespace doctor_test {
namespace {

namespace mcl = memcachedlock;

TEST_F(Cli, DoctorAdvisesToStartAServerOnlyWhereNoneListens) {
  FaultProxy tunnel(server.port());
  tunnel.arm({.fault = FaultProxy::Fault::refuse});
  const Ended ended = run_at(tunnel.address(), {"doctor"});
  EXPECT_NE(ended.output.find("tunnel"), std::string::npos) << ended.output;
  EXPECT_EQ(ended.output.find("to start one"), std::string::npos) << ended.output;
}

TEST_F(Cli, DoctorSuggestsAServerWithTheClientsKindOfTls) {
  const Certificates certificates;
  server.stop();
  std::map<std::string, std::string> variables;
  const auto output = [&] {
    return Program(command_line(server.address(), {"doctor"}), variables).wait().output;
  };
  EXPECT_TRUE(contains(output(), "-u nobody\n"));
  variables["MEMCACHEDLOCK_TLS_CA"] = certificates.file("ca.pem");
  EXPECT_TRUE(contains(output(), "-Z -o ssl_chain_cert=server.pem,ssl_key=server.key\n"));
  variables["MEMCACHEDLOCK_TLS_CERT"] = certificates.file("client.pem");
  variables["MEMCACHEDLOCK_TLS_KEY"] = certificates.file("client.key");
  EXPECT_TRUE(contains(output(), "ssl_verify_mode=2"));
}

TEST(Doctor, WarnsOfARestartWindowBelowTheDefault) {
  const LocalServer server({"-M"});
  const auto with_window = [&](const char* window) {
    return Program(command_line(server.address(), {"doctor"}),
                   {{"MEMCACHEDLOCK_RESTART_WINDOW", window}})
        .wait();
  };
  EXPECT_TRUE(contains(with_window("1500ms").output, "MEMCACHEDLOCK_RESTART_WINDOW is 1.5 s"));
  for (const char* const window : {"", "30s", " \"2 min\"\r"})
    EXPECT_FALSE(contains(with_window(window).output, "MEMCACHEDLOCK_RESTART_WINDOW")) << window;
  for (const char* const window : {"soon", "-1s", "31d"}) {
    const Ended ended = with_window(window);
    EXPECT_TRUE(contains(ended.errors, "MEMCACHEDLOCK_RESTART_WINDOW is")) << window;
    EXPECT_EQ(ended.status, 64) << window;
  }
}

TEST(Doctor, FailsExactlyWhileANewClientWouldWait) {
  for (const bool is_used_during_the_guard : {false, true}) {
    const LocalServer server({"-M"});
    const auto run = [&](const Words& words) {
      return Program(command_line(server.address(), words),
                     {{"MEMCACHEDLOCK_RESTART_WINDOW", "5s"}})
          .wait();
    };
    const auto is_refusing = [&] {
      return contains(run({"doctor"}).output, "guard refuses locks");
    };
    if (is_used_during_the_guard) (void)run({"run", "job", "--no-wait", "--", "true"});
    ASSERT_TRUE(eventually([&] { return !is_refusing(); }));
    EXPECT_GE(server.counted({"uptime"}), 5);
    EXPECT_EQ(run({"run", "job", "--no-wait", "--", "true"}).status, 0);
    const Ended after_use = run({"doctor"});
    EXPECT_TRUE(after_use.status == 0 || contains(after_use.output, "p99")) << after_use.output;

    (void)server.ask("flush_all 3600");  // A flush that is still pending starts no guard.
    EXPECT_TRUE(eventually([&] { return !is_refusing(); }));
  }
}

TEST(Doctor, AndTopReportTheRestartGuardWithoutWriting) {
  const LocalServer server({"-M"});
  const auto run = [&](const Words& words) {
    return Program(command_line(server.address(), words), {{"MEMCACHEDLOCK_RESTART_WINDOW", "1h"}})
        .wait();
  };
  const Ended doctor = run({"doctor"});
  EXPECT_EQ(doctor.status, 2);
  EXPECT_TRUE(
      contains(doctor.output, " is unavailable: the restart guard refuses locks for another 3"));
  EXPECT_TRUE(contains(run({"top", "-n", "1"}).output, "refuses locks for another 3"));
  EXPECT_FALSE(contains(run({"--best-effort", "top", "-n", "1"}).output, "restart guard"));
  EXPECT_EQ(server.get("memcachedlock:^server"), "");
}

void reject_command(FaultProxy& proxy, const char* command) {
  proxy.follow([command](std::string& request) {
    if (request.starts_with(command)) request = "unknown\r\n";
    return std::string();
  });
}

TEST_F(Cli, DoctorRejectsAServerThatIsFullForOneSizeOfRecord) {
  for (const std::size_t size : {100U, 160U, 400U, 1200U}) {
    const LocalServer small({"-M", "-m", "2", "-I", "512k"});
    EXPECT_LT(run_at(small.address(), {"doctor"}).status, 2);
    std::ostringstream commands;
    for (int number = 10'000; number < 30'000; ++number)
      commands << "set " << number << " 0 0 " << size << " noreply\r\n"
               << std::string(size, 'x') << "\r\n";
    (void)small.ask(commands.str() + "stats reset", "RESET");
    const Ended full = run_at(small.address(), {"doctor"});
    EXPECT_EQ(full.status, 2) << size;
    EXPECT_TRUE(contains(full.output, "give it more memory"));

    if (size > 200) continue;
    FaultProxy proxy(small.port());
    reject_command(proxy, "stats slabs");
    EXPECT_TRUE(contains(run_at(proxy.address(), {"doctor"}).output, "give it more memory"));
  }
}

TEST_F(Cli, DoctorTestsOnlySizesInUseAndEvictsNothing) {
  const LocalServer evicting({"-m", "8", "-I", "512k"});
  const LocalServer rejecting({"-M", "-m", "64"});
  const auto count_writes = [](const LocalServer& checked) {
    for (const std::size_t size : {1U, 300U, 50'000U})
      (void)checked.ask("set item 0 0 " + std::to_string(size) + "\r\n" + std::string(size, 'x'));
    // With this prefix, no item fits into the smallest class.
    EXPECT_LT(run_at(checked.address(), {"--prefix", std::string(40, 'p'), "doctor"}).status, 2);
    return checked.counted({"cmd_set"}) - 3;
  };
  EXPECT_EQ(count_writes(evicting), 0);
  EXPECT_EQ(count_writes(rejecting), 2);  // One item is added, and then deleted with `cas`.

  fill_until_eviction(evicting);
  const long writes = evicting.counted({"cmd_set"});
  FaultProxy proxy(evicting.port());
  reject_command(proxy, "stats settings");
  EXPECT_EQ(run_at(proxy.address(), {"doctor"}).status, 2);
  EXPECT_EQ(evicting.counted({"cmd_set"}), writes);
}

TEST_F(Cli, DoctorRejectsAServerWithoutCompareAndSwapThatHidesItsSettings) {
  const LocalServer no_cas({"-C"});
  FaultProxy proxy(no_cas.port());
  reject_command(proxy, "stats settings");
  const Ended ended = run_at(proxy.address(), {"doctor"});
  EXPECT_EQ(ended.status, 2);
  EXPECT_TRUE(contains(ended.output, "without -C"));
}

TEST_F(Cli, DoctorSaysOnceThatItAssumesTheDefaultRestartWindow) {
  const LocalServer second;
  const std::string output = run_at(server.address() + ',' + second.address(), {"doctor"}).output;
  const std::string assumption = "default restart_window (30 s)";
  EXPECT_TRUE(contains(output, assumption));
  EXPECT_EQ(output.find(assumption), output.rfind(assumption)) << output;

  EXPECT_FALSE(contains(run({"--best-effort", "doctor"}).output, assumption));
  EXPECT_FALSE(contains(run_at("/no/socket", {"doctor"}).output, assumption));
}

TEST_F(Cli, DoctorReportsWhatIsWrongAndWhatToDo) {
  const Ended warned = run({"doctor"});
  EXPECT_EQ(warned.status, 1);
  EXPECT_NE(warned.output.find("-M"), std::string::npos) << warned.output;

  const LocalServer fit({"-M"});
  const Ended well = run_at(fit.address(), {"doctor"});
  if (well.status == 0) {  // a slow machine may have warnings
    EXPECT_EQ(well.output.find(fit.address() + "  fit for locks: memcached "), 0U) << well.output;
  }
  const Ended none = run_at("/no/socket", {"doctor"});
  EXPECT_EQ(none.status, 2);
  EXPECT_NE(
      none.output.find("to start one: memcached -M -F -m 64 -o slab_automove=0 -s /no/socket"),
      std::string::npos)
      << none.output;
  {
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
    if (text.find("p99 latency is") != 0) findings.push_back(text);  // a slow machine
  }
  ASSERT_EQ(findings.size(), 1U) << json.dump();
  EXPECT_TRUE(contains(findings.front(), "MEMCACHEDLOCK_RESTART_WINDOW"));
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
  EXPECT_EQ(full.status, 2);
}

/// Returns a script that makes the server report this version and this setting or counter.
FaultProxy::Script reporting(const LocalServer& server, const std::string& version,
                             const std::string& setting) {
  return [=, &server](std::string& request) {
    if (!request.starts_with("stats")) return std::string();
    std::string response = server.ask(request.substr(0, request.find('\r')), "END\r\n");
    request.clear();
    for (const std::string& stat : {"STAT version " + version, "STAT " + setting}) {
      const auto start = response.find(stat.substr(0, stat.rfind(' ') + 1));
      if (start != std::string::npos) response.erase(start, response.find('\n', start) + 1 - start);
      response.insert(0, stat + "\r\n");
    }
    return response;
  };
}

Ended doctor_for(const std::string& version, const std::string& setting) {
  const LocalServer server({"-M", "-F"});
  FaultProxy proxy(server.port());
  proxy.follow(reporting(server, version, setting));
  return run_at(proxy.address(), {"doctor"});
}

TEST(DoctorWarnings, NameThePageMoverOfAnOldServerWithoutFailing) {
  const char* const advice = "-o slab_automove=0";
  EXPECT_TRUE(eventually([&] {  // A busy machine can cause a warning about latency.
    const Ended ended = doctor_for("1.6.33", "slab_automove 1");
    return ended.status == 0 && contains(ended.output, advice);
  }));
  EXPECT_FALSE(contains(doctor_for("1.6.34", "slab_automove 1").output, advice));
  EXPECT_FALSE(contains(doctor_for("1.6.33", "slab_automove 0").output, advice));
}

TEST(TwoNamesOfOneServer, AreRejectedWithoutRecordingTheList) {
  const LocalServer server({"-M", "-F"});
  const LocalServer other({"-M", "-F"});
  const std::string corrected = server.address() + ',' + other.address();
  const std::string list = corrected + ",localhost:" + std::to_string(server.port());
  const char* const advice = "are the same server; remove one";

  const Ended diagnosis = run_at(list, {"doctor"});
  EXPECT_EQ(diagnosis.status, 2);
  EXPECT_TRUE(contains(diagnosis.output, advice));
  const Ended refused = run_at(list, {"run", "job", "--", "true"});
  EXPECT_EQ(refused.status, 76);
  EXPECT_TRUE(contains(refused.errors, server.address() + " and localhost:"));
  std::deque<Program> crowd;
  for (int count = 0; count < 12; ++count)
    crowd.emplace_back(command_line(list, {"run", "job", "--", "true"}));
  for (Program& program : crowd) EXPECT_TRUE(contains(program.wait().errors, advice));
  for (const LocalServer* one : {&server, &other}) EXPECT_EQ(one->get("memcachedlock:^server"), "");

  EXPECT_FALSE(contains(run_at(corrected, {"doctor"}).output, advice));
  const Ended accepted = run_at(corrected, {"run", "job", "--", "true"});
  EXPECT_EQ(accepted.status, 0) << accepted.errors;
}

TEST(TwoServersWithTheSameStartAndProcessId, AreNotTakenForOne) {
  const LocalServer server({"-M", "-F"});
  const LocalServer other({"-M", "-F"});
  FaultProxy twin(other.port());
  twin.follow(reporting(server, "1.6.38", "slab_automove 0"));
  const std::string list = server.address() + ',' + twin.address();
  EXPECT_FALSE(contains(run_at(list, {"doctor"}).output, "are the same server"));
  const Ended ended = run_at(list, {"run", "job", "--", "true"});
  EXPECT_EQ(ended.status, 0) << ended.errors;
}

TEST(DoctorWarnings, NameExtstore) {
  const Ended ended = doctor_for("1.6.38", "extstore_objects_evicted 0");
  EXPECT_EQ(ended.status, 1);
  EXPECT_TRUE(contains(ended.output, "without ext_path"));
}

TEST(Extstore, IsCheckedWithEachGrantForItemsThatCompactionHasDropped) {
  for (const std::string counter : {"extstore_compact_lost", "extstore_compact_skipped"}) {
    const LocalServer server({"-M", "-F"});
    std::atomic<int> dropped = 0;
    FaultProxy proxy(server.port());
    proxy.follow([&](std::string& request) {
      if (request != "stats \r\n" && !request.contains("stats\r\n")) return std::string();
      return std::format("STAT extstore_objects_evicted 0\r\nSTAT {} {}\r\n", counter,
                         dropped.load());
    });
    mcl::Lock lock(patient_client(proxy.address(), {.restart_window = {}}), "key");
    lock.lock();
    lock.unlock();
    dropped = 1;
    EXPECT_THROW(lock.lock(), mcl::ServerError) << counter;
  }
}

/// Checks that `doctor` passes a server that reports this version and setting, and returns its
/// notes.
std::string notes_for(const std::string& version, const std::string& setting,
                      const std::string& mode = "--best-effort=off") {
  const LocalServer server({"-M", "-F"});
  FaultProxy proxy(server.port());
  proxy.follow(reporting(server, version, setting));

  Ended ended;
  EXPECT_TRUE(eventually([&] {  // A busy machine can cause a warning about latency.
    ended = run_at(proxy.address(), {mode, "doctor", "--json"});
    return ended.status == 0;
  })) << ended.output;
  const Json result = Json::parse(ended.output).at(0);
  EXPECT_EQ(result.at("findings").size(), mode == "--best-effort=off" ? 1U : 0U)
      << "only the restart window";
  std::string notes;
  for (const Json& note : result.at("notes")) notes += "  note: " + note.get<std::string>() + '\n';
  EXPECT_TRUE(contains(run_at(proxy.address(), {mode, "doctor"}).output, notes));
  return notes;
}

TEST(DoctorNotes, RecommendDisablingFlushes) {
  EXPECT_TRUE(
      contains(notes_for("1.6.18", "flush_enabled yes"), "a flush; start memcached with -F"));
  EXPECT_EQ(notes_for("1.6.26", "flush_enabled no"), "");
  EXPECT_EQ(notes_for("1.6.26", "flush_enabled yes", "--best-effort"), "");
}

TEST(DoctorNotes, RecommendUpgradingAServerThatAnInterruptedListingCanCrash) {
  for (const char* const version : {"1.6.19", "1.6.25"})
    EXPECT_TRUE(contains(notes_for(version, "flush_enabled no"), "upgrade it to 1.6.26"));
  for (const char* const version : {"1.6.18", "1.6.26"})
    EXPECT_EQ(notes_for(version, "flush_enabled no"), "");
}

TEST(DoctorNotes, RecommendUpgradingAProxyThatMisreadsBatches) {
  for (const char* const version : {"1.6.35", "1.6.38"})
    EXPECT_TRUE(contains(notes_for(version, "proxy_enabled yes", "--best-effort"), "1.6.39"));
  for (const char* const version : {"1.6.34", "1.6.39"})
    EXPECT_EQ(notes_for(version, "proxy_enabled yes", "--best-effort"), "");
  EXPECT_EQ(notes_for("1.6.38", "proxy_enabled no", "--best-effort"), "");
}

/// Runs `doctor` behind an imitation of the built-in proxy of memcached 1.6.38. The real one
/// misreads a batch only if a packet ends inside a value, whereas this one assumes the worst of
/// every batch that needs a second packet.
Ended doctor_behind_misreading_proxy(std::size_t packet_size, const std::string& prefix) {
  const LocalServer server;
  FaultProxy proxy(server.port());
  const auto report = reporting(server, "1.6.38", "proxy_enabled yes");
  proxy.follow([=](std::string& request) {
    if (!request.starts_with("append ") || request.rfind("gets ") <= packet_size)
      return report(request);
    request.clear();
    return std::string("CLIENT_ERROR bad data chunk\r\n");
  });
  return run_at(proxy.address(), {"--best-effort", "--prefix", prefix, "doctor"});
}

TEST(DoctorNotes, NameAProxyThatMisreadsBatchesWithoutTriggeringItsBug) {
  constexpr std::size_t smallest_ipv6_payload = 1208;
  for (const std::size_t prefix_size : {1U, 14U, 64U}) {
    const Ended ended =
        doctor_behind_misreading_proxy(smallest_ipv6_payload, std::string(prefix_size, 'p'));
    EXPECT_LT(ended.status, 2) << ended.output;  // A busy machine can cause a latency warning.
    EXPECT_TRUE(contains(ended.output, "1.6.39")) << prefix_size;
  }
}

TEST(DoctorNotes, NameAProxyThatHasMisreadABatch) {
  const Ended ended = doctor_behind_misreading_proxy(/*packet_size=*/100, "prefix:");
  EXPECT_EQ(ended.status, 2);
  EXPECT_TRUE(contains(ended.output, "1.6.39"));
}

TEST_F(Cli, DoctorDoesNotAskAnUnavailableProxyForItsStatistics) {
  FaultProxy proxy(server.port());
  proxy.follow([](std::string& request) {
    if (request.contains("gets ")) request.clear();
    return std::string();
  });
  const Ended ended =
      run_at(proxy.address(), {"--best-effort", "--request-timeout", "200ms", "doctor"});
  EXPECT_TRUE(contains(ended.output, "is unavailable"));
  EXPECT_FALSE(contains(proxy.requests(), "stats"));
}

}  // namespace
}  // namespace doctor_test
