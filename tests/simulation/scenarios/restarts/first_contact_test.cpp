// Faults while a client makes the item of a server.
#include <array>
#include <deque>
#include <span>

#include "scenario.hpp"
#include "support/lock_once.hpp"

namespace first_contact_test {
namespace {

// Fault: while a client checks that an address leads to one server, the item of that server is
// lost, made again, and lost again. Promise: the client does not take it for several servers.
TEST(FirstContact, TakesTwoFlushesForNoBalancer) {
  sim::Server server;
  std::string item;
  int connections = 0;  // of the check, which begins when the item is made
  server.after_command = [&](std::string_view command, std::string_view /*key*/) {
    if (item.empty()) item = server.get("memcachedlock:^server");
    if (command != "version" || item.empty() || ++connections > 3) return;
    server.ask(connections == 2
                   ? fmt::format("set memcachedlock:^server 0 0 {}\r\n{}", item.size(), item)
                   : "flush_all");
  };
  mcl::Lock lock(mcl::MemcachedClient(server.address()), "key",
                 {.restart_guard = mcl::RestartGuard::off});
  EXPECT_TRUE(lock.try_lock());
  EXPECT_GT(connections, 3);
}

// Fault: the server hangs during that check. Promise: the client waits for it only once.
TEST(FirstContact, EndsAtTheFirstTimeLimit) {
  sim::Server server;
  server.after_command = [&](std::string_view command, std::string_view /*key*/) {
    if (command == "version" && !server.get("memcachedlock:^server").empty()) server.pause();
  };
  mcl::Lock lock(mcl::MemcachedClient(server.address()), "key");
  const sim::Time took = sim::time_of([&] { EXPECT_THROW(lock.lock(), mcl::Unavailable); });
  EXPECT_TRUE(sim::is_within(took, 1s, 2'020ms));
}

class Makers : public testing::TestWithParam<int> {};

// Fault: one or two servers restart, and many clients make their items at the same time. Another
// server is further away. Promise: the clients don't undo each other's work for long.
TEST_P(Makers, OfLostItemsAllGetTheirLocks) {
  std::array<sim::Server, 4> servers;
  std::string list = servers[0].address();
  for (const sim::Server& server : std::span(servers).subspan(1)) list += ',' + server.address();
  warm_up(mcl::MemcachedClient(list));
  sim::sleep(5s);
  for (sim::Server& server : std::span(servers).first(static_cast<std::size_t>(GetParam()))) {
    server.restart();
  }
  sim::sleep(1min);  // so that clients wait only for the pause
  servers.back().after_command = [](auto /*command*/, auto /*key*/) { sim::sleep(2ms); };
  std::deque<sim::Process> clients;
  for (int number = 0; number < 24; ++number) {
    clients.emplace_back([&, number] {
      mcl::Lock lock(mcl::MemcachedClient(list), "key" + std::to_string(number));
      EXPECT_TRUE(sim::is_within(sim::time_of([&] { lock.lock(); }), 0s, 2'500ms));
    });
    sim::sleep(sim::between(100us, 8ms));
  }
}

INSTANTIATE_TEST_SUITE_P(Restarts, Makers, testing::Values(1, 2));

// Fault: a new list needs a server that hangs for a moment. Promise: the outage ends with the
// fault.
TEST(FirstContact, AsksAnAvoidedServerIfNoOtherHasTheList) {
  const sim::Server home;
  sim::Server other;
  const mcl::MemcachedClient client(home.address() + ',' + other.address());
  std::string key = "key";
  while (client.server_of(key).to_string() != home.address()) key += '+';
  mcl::Lock lock(client, key);
  other.pause(2'500ms);
  EXPECT_THROW(lock.lock(), mcl::Unavailable);
  sim::sleep(2s);
  EXPECT_TRUE(lock.try_lock());
}

}  // namespace
}  // namespace first_contact_test
