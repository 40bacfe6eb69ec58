// Host names that lead to another server while clients hold locks.
#include <arpa/inet.h>
#include <sys/socket.h>

#include <array>

#include "newcomer.hpp"
#include "scenario.hpp"
#include "support/fault_proxy.hpp"
#include "support/message_of.hpp"
#include "support/recorder.hpp"

namespace names_test {
namespace {

constexpr int port = 11211;
const std::string name = "locks.test";
// A holder opens its background connections at its first check for a restart.
constexpr auto time_to_connect = 150ms;

/// Two servers at one port. The name leads to the first.
class Names : public testing::Test {
 protected:
  Names() { sim::set_name(name, {first.ip()}); }
  [[nodiscard]] static mcl::Lock new_lock(const mcl::LockOptions& options = {}) {
    return {mcl::MemcachedClient(name), "key", options};
  }

  sim::Server first{{.ip = "127.0.0.2", .port = port}};
  sim::Server second{{.ip = "127.0.0.3", .port = port}};
};

TEST_F(Names, NeedNoDefaultPort) {
  const mcl::MemcachedClient without("127.0.0.2,127.0.0.3");
  const mcl::MemcachedClient with("127.0.0.2:11211,127.0.0.3:11211");
  for (int i = 0; i < 20; ++i) {
    mcl::Lock held(without, "key" + std::to_string(i));
    EXPECT_TRUE(held.try_lock());
    EXPECT_FALSE(mcl::Lock(with, held.key()).try_lock());
  }
}

TEST_F(Names, ThatGainAnAddressCauseNoExtraProbes) {
  sim::set_name(name, {second.ip()});
  mcl::Lock held = new_lock({.renew = false});
  held.lock();
  sim::sleep(1s);
  sim::set_name(name, {first.ip(), second.ip()});
  const long before = second.counted({"cmd_get"});
  sim::sleep(10s);
  EXPECT_LT(second.counted({"cmd_get"}) - before, 30);
}

// Fault: a name leads to another server, but a running client keeps its connections to the old one.
// Promise: it keeps its lock, and new clients are refused.
TEST_F(Names, ThatLeadToANewServerAreWatchedByClientsThatRun) {
  mcl::Lock held(mcl::MemcachedClient(name), "key", {.renew = true});
  held.lock();
  sim::sleep(time_to_connect);
  sim::set_name(name, {second.ip()});
  sim::sleep(10'100ms - time_to_connect);  // the first renewal looks the name up
  sim::Process([] {
    const std::string said = message_of<mcl::ServersDiffer>(
        [] { (void)mcl::Lock(mcl::MemcachedClient(name), "key").try_lock(); });
    EXPECT_NE(said.find("running clients still lock at 127.0.0.2"), std::string::npos) << said;
  }).join();
  sim::sleep(1min);
  EXPECT_TRUE(held.owns_lock());
}

// Fault: a name leads to another server, at which other clients lock already. Promise: a holder is
// notified of its loss, and the client then locks at the new server.
TEST_F(Names, ThatLeadToAnotherServerInUseAreFollowed) {
  const auto seen = std::make_shared<Recorder>();
  const mcl::MemcachedClient client(name, {.observer = seen});
  mcl::Lock held(client, "key", {.renew = true});
  held.lock();
  sim::Process([&] {
    EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(second.ip()), "key").try_lock());
  }).join();
  sim::sleep(time_to_connect);
  sim::set_name(name, {second.ip()});
  sim::sleep(20'600ms -
             time_to_connect);  // one renewal looks the name up, and the next one follows it
  EXPECT_TRUE(held.lost().stop_requested());
  sim::sleep(1s);
  mcl::Lock next(client, "other");
  EXPECT_EQ(seen->count(mcl::EventKind::servers_differ), 2) << "the old server still answers";
  sim::sleep(1s);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { next.lock(); }), 27'400ms, 28'100ms))
      << "the rest of the guard";
  EXPECT_NE(second.get("memcachedlock:other"), "");
}

sockaddr_in socket_address(const std::string& ip) {
  return {AF_INET, htons(port), {inet_addr(ip.c_str())}, {}};
}

void copy_bytes(int from, int to) {
  std::array<char, 4'096> bytes{};
  for (ssize_t size = 0; (size = recv(from, bytes.data(), bytes.size(), 0)) > 0;) {
    if (send(to, bytes.data(), static_cast<std::size_t>(size), MSG_NOSIGNAL) != size) break;
  }
  shutdown(to, SHUT_RDWR);
}

/// Gives a server a further address, by a process that passes each connection on until it is
/// killed.
sim::Process further_address(const sim::Server& server, const std::string& ip) {
  return sim::Process([own = socket_address(ip), target = socket_address(server.ip())] {
    const int listener = socket(AF_INET, SOCK_STREAM, 0);
    ASSERT_EQ(bind(listener, reinterpret_cast<const sockaddr*>(&own), sizeof own), 0);
    ASSERT_EQ(listen(listener, SOMAXCONN), 0);
    while (true) {
      const int near = accept4(listener, nullptr, nullptr, 0);
      const int far = socket(AF_INET, SOCK_STREAM, 0);
      ASSERT_EQ(connect(far, reinterpret_cast<const sockaddr*>(&target), sizeof target), 0);
      std::thread(copy_bytes, near, far).detach();
      std::thread(copy_bytes, far, near).detach();
    }
  });
}

// Fault: a server that keeps its memory gets another address under the same name. Promise: clients
// find it there, and a renewed lock is kept.
TEST_F(Names, MayLeadToAnotherAddressOfTheServer) {
  const sim::Process former = further_address(first, "127.0.0.4");
  sim::set_name(name, {"127.0.0.4"});
  sim::sleep(1ms);
  const mcl::MemcachedClient client(name);
  mcl::Lock renewed(client, "renewed", {.renew = true});
  renewed.lock();
  sim::sleep(time_to_connect);
  sim::set_name(name, {first.ip()});
  sim::partition(&former.host(), sim::anyone);
  sim::sleep(1min);
  mcl::Lock lock(client, "key");
  EXPECT_TRUE(lock.try_lock());
  EXPECT_TRUE(renewed.owns_lock());
  EXPECT_EQ(renewed.release(), mcl::Release::released);
  former.kill();
}

// Fault: a new server replaces the old one at another address under the same name, as with
// containers. The old address refuses connections. Promise: the holder keeps its lock.
TEST_F(Names, MayLeadToANewServerWhenTheOldOneIsGone) {
  second.stop();
  mcl::Lock held(mcl::MemcachedClient(name), "key", {.renew = true});
  held.lock();
  const auto token = held.fencing_token();
  sim::sleep(sim::between(1s, 20s));
  first.stop();
  second.start();
  sim::set_name(name, {second.ip()});
  sim::Process([] { EXPECT_FALSE(new_lock().try_lock_for(2min)); }).join();
  EXPECT_EQ(held.fencing_token(), token);
  EXPECT_EQ(held.release(), mcl::Release::released);
}

// Fault: the same, but the old address refuses only for a moment, as that of a pod does.
TEST_F(Names, NeedOneRefusalAtTheOldAddress) {
  second.stop();
  mcl::Lock held(mcl::MemcachedClient(name), "key", {.renew = true});
  held.lock();
  sim::sleep(sim::between(1ms, 20s));
  first.stop();
  sim::sleep(150ms);
  sim::partition(&first.host(), sim::anyone);
  sim::sleep(5s);
  second.start();
  sim::set_name(name, {second.ip()});
  sim::Process([] { EXPECT_FALSE(new_lock().try_lock_for(2min)); }).join();
  EXPECT_EQ(held.release(), mcl::Release::released);
}

// Fault: the same, but the old address is silent. Its server may still grant locks to others.
// Promise: the holder keeps newcomers out for the rest of its lease, and does not renew it.
TEST_F(Names, WhoseOldAddressIsSilentAllowNoRenewal) {
  second.stop();
  mcl::Lock held(mcl::MemcachedClient(name), "key", {.renew = true});
  held.lock();
  sim::sleep(5s);
  sim::partition(&first.host(), sim::anyone);
  second.start();
  sim::set_name(name, {second.ip()});
  sim::sleep(1s);
  sim::Process([] { EXPECT_FALSE(new_lock().try_lock_for(20s)); }).join();
  EXPECT_TRUE(held.owns_lock());
  sim::sleep(30s - sim::now());
  EXPECT_FALSE(held.owns_lock());
}

// Fault: a name has the addresses of two servers. Promise: new clients are refused until that ends.
TEST_F(Names, ThatLeadToTwoServersAreRefusedForAsLongAsThatLasts) {
  mcl::Lock held(mcl::MemcachedClient(second.ip()), "key", {.renew = true});
  held.lock();
  sim::set_name(name, {first.ip(), second.ip()});
  sim::Process([&] {
    mcl::Lock lock = new_lock();
    for (int tries = 0; tries < 60; ++tries, sim::sleep(700ms))
      EXPECT_THROW((void)lock.try_lock(), mcl::ServersDiffer);
    sim::set_name(name, {first.ip()});
    sim::sleep(1s);
    EXPECT_TRUE(lock.try_lock());
  }).join();
}

// Fault: DNS fails, or takes seconds. Promise: new connections go to the known address at once.
TEST_F(Names, MayStopResolving) {
  const mcl::MemcachedClient client(name);
  mcl::Lock held(client, "key", {.timeout = 600ms, .renew = true});
  held.lock();
  for (const bool is_slow : {false, true}) {
    is_slow ? sim::set_name(name, {first.ip()}, 5s) : sim::set_name(name, {});
    first.restart();
    std::vector<std::jthread> threads;
    for (int number = 0; number < 6; ++number) {
      threads.emplace_back([&, number] {
        mcl::Lock lock(client, std::to_string(number), {.restart_guard = mcl::RestartGuard::off});
        EXPECT_LT(sim::time_of([&] { lock.lock(); }), 200ms);
      });
    }
    sim::sleep(20s);
    EXPECT_TRUE(held.owns_lock());
  }
}

// Fault: each look-up takes longer than its limit. Promise: its late answer counts.
TEST_F(Names, ThatResolveLateStillLeadToTheirServer) {
  sim::set_name(name, {first.ip()}, 5s);
  mcl::Lock lock = new_lock({.timeout = 3s, .renew = true});
  EXPECT_THROW(lock.lock(), mcl::Unavailable);
  sim::sleep(5s);
  lock.lock();
  sim::set_name(name, {second.ip()}, 5s);
  sim::sleep(13s);
  EXPECT_NE(second.get("memcachedlock:^server"), "") << "the marker that refuses new clients";
}

// Fault: the name leads to an address that is silent, while its server is well. Promise: the check
// of that address delays no renewal.
TEST_F(Names, ThatLeadToASilentAddressDelayNoRenewal) {
  // A renewal waits two round trips for the restart watch's connection, and then connects to the
  // silent address. Those round trips must therefore outlast a thread switch.
  sim::this_host().lag = 1ms;
  mcl::Lock held = new_lock({.timeout = 300ms, .renew = true});
  held.lock();
  sim::sleep(1s);
  sim::partition(&second.host(), sim::anyone);
  sim::set_name(name, {second.ip()});
  sim::sleep(1min);
  EXPECT_TRUE(held.owns_lock());
}

TEST_F(Names, WithSeveralUnreachableAddressesCostOneConnectTimeout) {
  const sim::Server third({.ip = "127.0.0.4", .port = port});
  sim::partition(&second.host(), sim::anyone);
  sim::partition(&third.host(), sim::anyone);
  sim::set_name(name, {first.ip(), second.ip(), third.ip()});
  mcl::Lock lock = new_lock();
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { lock.lock(); }), 1s, 1'100ms));
}

// Promise: each node of a managed cluster lists all nodes, but only the configuration address is
// refused.
TEST(ManagedCluster, IsRefusedOnlyAtItsConfigurationAddress) {
  const sim::Server server;
  FaultProxy node(server.port());
  node.follow([](std::string& request) -> std::string {
    if (!request.starts_with("config get cluster")) return "";
    request.clear();
    return "CONFIG cluster 0 60\r\n12\none.test|10.0.0.1|11211 "
           "two.test|10.0.0.2|11212\n\r\nEND\r\n";
  });
  const auto try_lock_at = [&](const std::string& host) {
    server.ask("flush_all");
    sim::set_name(host, {"127.0.0.1"});
    const std::string its_port = node.address().substr(node.address().find(':'));
    // At a host name, a new client waits for the restart guard of the flush.
    EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(host + its_port), "key").try_lock_for(31s));
  };
  try_lock_at("127.0.0.1");
  try_lock_at("locks.test");
  const std::string said = message_of<mcl::ServersDiffer>([&] { try_lock_at("c.cfg.cache.test"); });
  EXPECT_NE(said.find("one.test:11211,two.test:11212"), std::string::npos) << said;
}

TEST(Resets, AreNotTakenForAProxy) {
  const sim::Server server;
  sim::faults.reset = 0.2;
  int errors = 0;
  for (int tries = 0; tries < 100; ++tries) {
    try {
      (void)mcl::Lock(mcl::MemcachedClient(server.address()), "key").try_lock();
    } catch (const mcl::Unavailable& error) {
      ++errors;
      EXPECT_EQ(std::string(error.what()).find("proxy"), std::string::npos) << error.what();
    }
  }
  EXPECT_GT(errors, 50);
}

/// Two servers whose items were made by a client with stale DNS, which had their names swapped.
class SwappedNames : public Names {
 protected:
  void set_names(const sim::Server& one, const sim::Server& other) const {
    sim::set_name("one.test", {one.ip()});
    sim::set_name("other.test", {other.ip()});
  }
  [[nodiscard]] static mcl::Lock lock_of_list() {
    return {mcl::MemcachedClient("one.test,other.test"), "key", {.timeout = 5s, .renew = true}};
  }
  /// Returns the token that a new process gets; none if it is refused.
  [[nodiscard]] static mcl::FencingToken job() {
    mcl::FencingToken token;
    sim::Process([&] {
      try {
        mcl::Lock lock = lock_of_list();
        if (lock.try_lock()) token = lock.fencing_token();
      } catch (const mcl::ServersDiffer&) {
      }
    }).join();
    return token;
  }
};

TEST_F(SwappedNames, AreMendedWhenTheLeasesByThemHaveEnded) {
  set_names(second, first);
  mcl::FencingToken before;
  sim::Process([&] {
    mcl::Lock lock = lock_of_list();
    lock.lock();
    before = lock.fencing_token();
    sim::this_process::kill();
  }).join();
  set_names(first, second);
  mcl::FencingToken token;
  const sim::Time refused = sim::time_of([&] {
    while (!(token = job())) sim::sleep(sim::between(100ms, 1s));
  });
  EXPECT_TRUE(sim::is_within(refused, 5s, 12s));
  EXPECT_GT(token, before);
}

// Fault: the client that made the items runs on, with its connections. Promise: all recover.
TEST_F(SwappedNames, AreMendedUnderAClientThatRuns) {
  set_names(second, first);
  mcl::Lock lock = lock_of_list();
  lock.lock();
  set_names(first, second);
  sim::await([&] {
    EXPECT_FALSE(job() && lock.owns_lock());
    sim::sleep(500ms);
    return !lock.owns_lock();
  });
  lock.unlock();
  const sim::Time refused = sim::time_of([&] {
    for (;; sim::sleep(500ms)) {
      try {
        if (lock.try_lock()) return;
      } catch (const mcl::ServersDiffer&) {
      }
    }
  });
  EXPECT_LT(refused, 45s);
}

TEST(NewMarks, WaitForTheLeaseOfASuspendedHolder) {
  const sim::Server first({.ip = "127.0.0.2", .port = 11'211}),
      second({.ip = "127.0.0.3", .port = 11'211});
  sim::set_name("one.test", {second.ip()});
  sim::set_name("other.test", {first.ip()});
  sim::Time until{};
  const sim::Process holder([&] {
    mcl::Lock lock(mcl::MemcachedClient("one.test,other.test"), "key", {.renew = false});
    lock.lock();
    until = sim::now() + lock.remaining();
    sim::this_process::pause(40s);
  });
  sim::sleep(1s);
  sim::set_name("one.test", {first.ip()});
  sim::set_name("other.test", {second.ip()});
  while (!newcomer_gets("one.test,other.test", "key")) sim::sleep(1s);
  EXPECT_TRUE(sim::now() >= until) << "two holders for " << (until - sim::now()) / 1ms << " ms";
}

}  // namespace
}  // namespace names_test
