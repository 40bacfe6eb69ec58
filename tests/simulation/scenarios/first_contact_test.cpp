// Faults while a client makes the item of a server.
#include "scenario.hpp"

namespace first_contact_test {
namespace {

// Fault: while a client checks that an address leads to one server, the item of that server is
// lost, made again, and lost again. Promise: the client does not take it for several servers.
TEST(FirstContact, TakesTwoFlushesForNoBalancer) {
  sim::Server server;
  std::string item;
  int connections = 0;  // of the check, which begins with the question for a managed cluster
  server.after_command = [&](std::string_view command, std::string_view /*key*/) {
    if (command == "config" && item.empty()) item = server.get("memcachedlock:^server");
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

}  // namespace
}  // namespace first_contact_test
