// Best-effort mode on real servers and proxies, and the messages that lead users to it.
#include <gtest/gtest.h>

#include <atomic>
#include <cstdlib>
#include <string>
#include <thread>
#include <vector>

#include "faults/has_sasl.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/testing.hpp"
#include "support/between_processes.hpp"
#include "support/certificates.hpp"
#include "support/contains.hpp"
#include "support/fill_until_eviction.hpp"
#include "support/local_proxy.hpp"
#include "support/lock_once.hpp"
#include "support/message_of.hpp"
#include "support/patient_client.hpp"
#include "support/recorder.hpp"
#include "support/sasl_server.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace best_effort_test {
namespace {

struct Conflict {};

mcl::MemcachedClient best_effort_client(const std::string& servers,
                                        mcl::ClientOptions options = {}) {
  options.best_effort = true;
  return patient_client(servers, options);
}

void expect_exclusion(const mcl::MemcachedClient& first, const mcl::MemcachedClient& second) {
  mcl::Lock holder(first, "key");
  holder.lock();
  EXPECT_FALSE(mcl::Lock(second, "key").try_lock());
  EXPECT_TRUE(holder.extend());
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

/// Contenders must be processes, because the clients of one process queue locally and pass the lock
/// among themselves.
pid_t start_contender(const std::function<void()>& body) {
  return in_child([&] {
    body();
    return !testing::Test::HasFailure();
  });
}

void expect_success(const std::vector<pid_t>& children) {
  for (const pid_t child : children) EXPECT_TRUE(ended_well(child));
}

void expect_one_holder(const mcl::MemcachedClient& first, const mcl::MemcachedClient& second) {
  const Shared<std::atomic<int>> holders;
  const auto work = [&] {
    EXPECT_EQ(++*holders, 1);
    std::this_thread::sleep_for(200us);
    --*holders;
  };
  const auto contend = [&](const mcl::MemcachedClient& client) {
    return start_contender([&] {
      const auto locked_work = mcl::with_lock(
          client, [] { return "key"; }, work);
      for (int round = 0; round < 50; ++round) locked_work();
    });
  };
  expect_success({contend(first), contend(second), contend(first), contend(second)});
}

void expect_advice(const std::string& message) {
  EXPECT_TRUE(contains(message, "MEMCACHEDLOCK_BEST_EFFORT=on"));
  EXPECT_TRUE(contains(message, "two holders"));
}

class Proxied : public testing::TestWithParam<ProxyKind> {
 protected:
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return best_effort_client(proxy.address(), {.observer = recorder});
  }
  void await_waiters(std::size_t count) const {
    EXPECT_TRUE(eventually([&] {
      const auto status = mcl::inspect(client, "key");
      return status && status->waiters.size() == count;
    }));
  }

  LocalProxy proxy{GetParam()};
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client = new_client();
  const mcl::MemcachedClient other = new_client();
};
INSTANTIATE_TEST_SUITE_P(BestEffort, Proxied, both_proxies());

TEST_P(Proxied, HasOneHolder) { expect_one_holder(client, other); }

TEST_P(Proxied, StoresOnlyTheLockInOneRoundTrip) {
  mcl::Lock lock(client, "key");
  lock.lock();
  EXPECT_EQ(recorder->round_trips(), 1);
  EXPECT_EQ(lock.fencing_token(), mcl::FencingToken::unsupported());
  long items = 0;
  for (const LocalServer& node : proxy.nodes) items += node.counted({"curr_items"});
  EXPECT_EQ(items, 1);
}

TEST_P(Proxied, NotifiesWaitersInFifoOrder) {
  mcl::Lock holder(client, "key");
  holder.lock();
  const Shared<std::atomic<std::size_t>> served;
  const Shared<std::atomic<int>> notifications;
  std::vector<pid_t> waiters(3);
  for (std::size_t position = 0; position < waiters.size(); ++position) {
    waiters[position] = start_contender([&] {
      const auto grants = std::make_shared<Recorder>();
      mcl::Lock lock(best_effort_client(proxy.address(), {.observer = grants}), "key",
                     {.interval = 1s});
      lock.lock();
      EXPECT_EQ((*served)++, position);
      EXPECT_EQ(lock.release(), mcl::Release::released);
      *notifications += grants->count(mcl::GrantKind::notified);
    });
    await_waiters(position + 1);
  }
  holder.unlock();
  expect_success(waiters);
  EXPECT_GT(*notifications, 0);
}

TEST_P(Proxied, RenewsAndReportsALoss) {
  mcl::Lock lock(client, "key", {.timeout = 4s, .renew = true});
  lock.lock();
  const std::stop_token lost = lock.lost();
  EXPECT_TRUE(eventually([&] { return recorder->count(mcl::EventKind::extended) > 0; }));
  for (const LocalServer& node : proxy.nodes) node.ask("delete memcachedlock:key");
  EXPECT_TRUE(eventually([&] { return lost.stop_requested(); }));
  EXPECT_EQ(lock.release(), mcl::Release::lost);
}

TEST_P(Proxied, AStaleReleaseLeavesTheNextHolderAlone) {
  mcl::Lock stale(client, "key");
  stale.lock();
  for (const LocalServer& node : proxy.nodes) node.ask("delete memcachedlock:key");
  mcl::Lock next(other, "key");
  ASSERT_TRUE(next.try_lock());
  EXPECT_EQ(stale.release(), mcl::Release::lost);
  EXPECT_EQ(next.release(), mcl::Release::released);
}

TEST_P(Proxied, IsReentrant) {
  mcl::RLock outer(client, "key");
  outer.lock();
  EXPECT_TRUE(mcl::RLock(client, "key").try_lock());
  EXPECT_FALSE(mcl::Lock(other, "key").try_lock());
}

TEST_P(Proxied, AdmitsReadersAndSemaphoreHolders) {
  for (const auto& options : {mcl::LockOptions{.scope = "readers", .mode = mcl::Mode::shared},
                              mcl::LockOptions{.slots = 2}}) {
    mcl::Lock first(client, "key", options);
    mcl::Lock second(other, "key", options);
    EXPECT_TRUE(first.try_lock());
    EXPECT_TRUE(second.try_lock());
    EXPECT_FALSE(mcl::Lock(new_client(), "key", {.scope = options.scope, .slots = options.slots})
                     .try_lock());
  }
}

TEST_P(Proxied, LocksASetAcrossNodes) {
  mcl::LockSet set(client, {"a", "b", "c", "d", "e", "f", "g", "h"});
  set.lock();
  for (const std::string& key : set.keys()) EXPECT_FALSE(mcl::Lock(other, key).try_lock());
  EXPECT_TRUE(set.extend());
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_TRUE(mcl::LockSet(other, set.keys()).try_lock_for(10s));
}

TEST_P(Proxied, KeepsAKeyForAtLeast) {
  mcl::Lock lock(client, "key", {.at_least = 1h});
  lock.lock();
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_FALSE(mcl::Lock(other, "key").try_lock());
  EXPECT_GT(mcl::inspect(other, "key").value_or(mcl::LockStatus{}).lease_left, 55min);
}

TEST_P(Proxied, ElectsOneLeader) {
  const auto lead = [](const std::stop_token& stop) {
    eventually([&] { return stop.stop_requested(); });
  };
  mcl::LockedWorker first(client, "key", lead);
  ASSERT_TRUE(eventually([&] { return first.is_leader(); }));
  const mcl::LockedWorker second(other, "key", lead);
  EXPECT_TRUE(eventually([&] { return recorder->count(mcl::EventKind::contended) > 0; }));
  EXPECT_FALSE(second.is_leader());
  first.step_down();
  EXPECT_TRUE(eventually([&] { return second.is_leader(); }));
}

TEST_P(Proxied, ShedsLoad) {
  mcl::Lock holder(client, "key", {.owner = mcl::OwnerId::unique(), .max_pending = 1});
  holder.lock();
  EXPECT_THROW(lock_once(mcl::Lock(client, "key", {.max_pending = 1})), mcl::Overloaded);
}

TEST_P(Proxied, ADeadNodeAffectsOnlyItsOwnKeys) {
  std::vector<std::string> dead_keys;
  std::vector<std::string> live_keys;
  for (int number = 0; dead_keys.size() < 4 || live_keys.size() < 4; ++number) {
    const std::string key = std::to_string(number);
    mcl::Lock lock(other, key);
    lock.lock();
    (proxy.nodes[0].get("memcachedlock:" + key).empty() ? live_keys : dead_keys).push_back(key);
    ASSERT_EQ(lock.release(), mcl::Release::released);
  }
  proxy.nodes[0].stop();

  // A single connection makes the threads batch their commands.
  const auto shared = best_effort_client(proxy.address(), {.connections = 1});
  std::vector<std::jthread> threads(4);
  for (std::size_t index = 0; index < threads.size(); ++index) {
    threads[index] = std::jthread([&, index] {
      for (int round = 0; round < 10; ++round) {
        // A fail-open lock could run unlocked, because a loaded machine makes the node look hung.
        mcl::Lock live(shared, live_keys[index]);
        live.lock();
        EXPECT_TRUE(mcl::inspect(other, live_keys[index]));
        const std::string message =
            message_of<mcl::Unavailable>([&] { lock_once(mcl::Lock(shared, dead_keys[index])); });
        EXPECT_TRUE(contains(message, "check the node"));
        EXPECT_TRUE(contains(message, "route"));
        EXPECT_EQ(live.release(), mcl::Release::released);
      }
    });
  }
}

// The server keeps its ends open, so only a reset removes a socket that the client has closed.
TEST(BestEffort, ADeadNodeLeavesNoClosedSocketsBehind) {
  const int port = reserve_port();
  const sockaddr_in address = loopback(port);
  const int listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  ASSERT_GE(listener, 0);
  const int on = 1;
  setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
  ASSERT_EQ(bind(listener, reinterpret_cast<const sockaddr*>(&address), sizeof address), 0);
  ASSERT_EQ(listen(listener, SOMAXCONN), 0);
  std::vector<int> sockets{listener};
  std::thread server([&] {
    const std::string error = "SERVER_ERROR Connection refused\r\n";
    for (int fd = 0; (fd = accept4(listener, nullptr, nullptr, SOCK_CLOEXEC)) >= 0;) {
      send(fd, error.data(), error.size(), MSG_NOSIGNAL);
      sockets.push_back(fd);
    }
  });

  const auto client = best_effort_client("127.0.0.1:" + std::to_string(port));
  for (int key = 0; key < 100; ++key)
    EXPECT_THROW(lock_once(mcl::Lock(client, std::to_string(key))), mcl::Unavailable);
  const std::string count_sockets = "ss -tanH 'dport = :" + std::to_string(port) + "' | wc -l";
  EXPECT_EQ(std::system(("ss -V && test $(" + count_sockets + ") -lt 50").c_str()), 0);

  shutdown(listener, SHUT_RDWR);
  server.join();
  for (const int fd : sockets) close(fd);
}

TEST_P(Proxied, IsRecommendedToADefaultClient) {
  expect_advice(message_of<mcl::Error>([&] { warm_up(patient_client(proxy.address())); }));
}

TEST(BestEffort, HasOneHolderEvenIfTheProxyReordersCommands) {
  const LocalProxy proxy(ProxyKind::twemproxy, "server_connections: 4");
  // A reordered command can block a key for a whole lease, so the processes move on to a new key
  // after a few attempts.
  constexpr std::size_t attempts_per_key = 12;
  const Shared<std::array<std::atomic<int>, 50>> holders;
  const Shared<std::atomic<std::size_t>> attempts;
  const Shared<std::atomic<int>> holds;
  const auto contend = [&] {
    const auto client = best_effort_client(proxy.address());
    for (std::size_t key = 0; key < holders->size(); key = ++*attempts / attempts_per_key) {
      mcl::Lock lock(client, std::to_string(key), {.timeout = 1h});
      try {
        if (!lock.try_lock_for(10ms)) continue;
      } catch (const mcl::ServerError&) {
        continue;  // Such a proxy is unsupported, so an acquisition may fail.
      }
      ++*holds;
      EXPECT_EQ(++holders->at(key), 1);
      std::this_thread::sleep_for(1ms);
      --holders->at(key);
    }
  };
  std::vector<pid_t> contenders(4);
  for (pid_t& contender : contenders) contender = start_contender(contend);
  expect_success(contenders);
  EXPECT_GT(*holds, 0);
}

TEST(BestEffort, AndDefaultClientsExcludeEachOther) {
  const LocalServer server;
  const auto best_effort = best_effort_client(server.address());
  const auto standard = patient_client(server.address());
  expect_exclusion(best_effort, standard);
  expect_exclusion(standard, best_effort);
  expect_one_holder(best_effort, standard);
}

TEST(BestEffort, WorksWithTls) {
  const Certificates certificates;
  const LocalServer server(certificates.arguments());
  const mcl::ClientOptions options{.tls = certificates.of_client()};
  const auto client = best_effort_client(server.address(), options);
  expect_exclusion(client, best_effort_client(server.address(), options));
  const mcl::Diagnosis diagnosis = mcl::diagnose(client, client.servers().front());
  EXPECT_EQ(diagnosis.problem(), "");
  EXPECT_TRUE(diagnosis.certificate_end);
}

TEST(BestEffort, WorksWithSasl) {
  if (!has_sasl()) GTEST_SKIP() << without_sasl;
  const SaslServer server;
  mcl::ClientOptions options{.protocol = mcl::Protocol::binary,
                             .sasl_user = SaslServer::user,
                             .sasl_password = SaslServer::password};
  const auto client = best_effort_client(server.address(), options);
  expect_exclusion(client, best_effort_client(server.address(), options));
  EXPECT_EQ(mcl::diagnose(client, client.servers().front()).problem(), "");
  EXPECT_TRUE(contains(message_of<mcl::ServerError>(
                           [&] { (void)mcl::list_locks(client, client.servers().front()); }),
                       "without authentication"));
  options.sasl_password = "wrong";
  EXPECT_THROW(warm_up(best_effort_client(server.address(), options)), mcl::ServerError);
}

TEST(BestEffort, WorksWithTheTestingServer) {
  mcl::testing::Server server;
  const auto client = best_effort_client(server.address());
  expect_exclusion(client, best_effort_client(server.address()));
  mcl::Lock lock(client, "key");
  lock.lock();
  EXPECT_TRUE(server.take_away("key"));
  EXPECT_EQ(lock.release(), mcl::Release::lost);
  server.restart();
  EXPECT_TRUE(lock.try_lock());
}

TEST(BestEffort, RejectsAServerWithoutCas) {
  const LocalServer server({"-C"});
  EXPECT_TRUE(
      contains(message_of<mcl::ServerError>([&] { warm_up(best_effort_client(server.address())); }),
               "without -C"));
  const auto client = best_effort_client(server.address());
  EXPECT_TRUE(contains(mcl::diagnose(client, client.servers().front()).problem(), "without -C"));
}

TEST(BestEffort, RejectsWhatItCannotGuaranteeWithoutARequest) {
  LocalServer server;
  server.stop();
  const auto client = best_effort_client(server.address());
  EXPECT_THROW(lock_once(mcl::MajorityLock(client, "key")), mcl::InvalidOption);
  EXPECT_THROW(lock_once(mcl::Lock(client, "key", {.restart_guard = mcl::RestartGuard::strict})),
               mcl::InvalidOption);
  EXPECT_THROW((void)mcl::move_servers(client, server.address()), mcl::InvalidOption);
}

TEST(BestEffort, IsSelectedByTheEnvironment) {
  const LocalProxy proxy(ProxyKind::twemproxy);
  EXPECT_TRUE(ended_well(in_child([&] {
    setenv("MEMCACHEDLOCK_SERVERS", proxy.address().c_str(), 1);
    setenv("MEMCACHEDLOCK_BEST_EFFORT", "maybe", 1);
    EXPECT_TRUE(contains(message_of<mcl::InvalidOption>(mcl::options_from_environment),
                         "MEMCACHEDLOCK_BEST_EFFORT"));
    setenv("MEMCACHEDLOCK_BEST_EFFORT", "off", 1);
    EXPECT_FALSE(mcl::MemcachedClient::from_environment().options().best_effort);
    setenv("MEMCACHEDLOCK_BEST_EFFORT", "on", 1);
    until_answered(mcl::with_lock([] { return "key"; }, [] {}));
    return !HasFailure();
  })));
}

TEST(BestEffort, IsRecommendedForDifferingServerLists) {
  const LocalServer first;
  const LocalServer second;
  warm_up(patient_client(first.address()));
  const std::string both = first.address() + ',' + second.address();
  expect_advice(message_of<mcl::ServersDiffer>([&] { warm_up(patient_client(both)); }));
  warm_up(best_effort_client(both));
}

TEST(BestEffort, IsRecommendedIfTheServerListCannotBeRecorded) {
  LocalServer first;
  LocalServer second;
  const std::string both = first.address() + ',' + second.address();
  const auto client = patient_client(both);
  (client.server_of("warm").to_string() == first.address() ? second : first).stop();
  expect_advice(message_of<mcl::Unavailable>([&] { warm_up(client); }));
  warm_up(best_effort_client(both));
}

TEST(BestEffort, IsRecommendedForAServerThatEvicts) {
  struct Warnings : Recorder {
    void on_warning(mcl::WarningKind kind, std::string_view /*text*/) override {
      if (kind == mcl::WarningKind::evictions) ++evictions;
    }
    std::atomic<int> evictions{0};
  };
  const auto warnings = std::make_shared<Warnings>();
  const LocalServer server({"-m", "8"});
  warm_up(patient_client(server.address(), {.observer = warnings}));
  fill_until_eviction(server);

  const auto client = patient_client(server.address(), {.observer = warnings});
  warm_up(best_effort_client(server.address(), {.observer = warnings}));
  mcl::ZLock<Conflict> fail_open(client, "fail-open");
  fail_open.lock();
  EXPECT_EQ(fail_open.release(), mcl::Release::released);
  for (const bool renew : {true, false}) {
    const std::string message = message_of<mcl::ServerError>(
        [&] { lock_once(mcl::Lock(client, "key", {.renew = renew})); });
    for (const char* const part :
         {"has evicted items", "-M", "best_effort", "MEMCACHEDLOCK_BEST_EFFORT"})
      EXPECT_TRUE(contains(message, part));
    EXPECT_TRUE(server.has_lost("memcachedlock:key"));
  }
  EXPECT_EQ(warnings->evictions, 0);
}

}  // namespace
}  // namespace best_effort_test
