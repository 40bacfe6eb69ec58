// Host names that lead to another server while clients hold locks.
#include <arpa/inet.h>
#include <sys/socket.h>

#include <array>

#include "scenario.hpp"
#include "support/message_of.hpp"

namespace names_test {
namespace {

constexpr int port = 11211;
const std::string name = "locks.test";

/// Two servers at one port. The name leads to the first.
class Names : public testing::Test {
 protected:
  Names() { sim::set_name(name, {first.ip()}); }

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

// Fault: a name leads to another server, but a running client keeps its connections to the old one.
// Promise: it keeps its lock, and new clients are refused.
TEST_F(Names, ThatLeadToANewServerAreWatchedByClientsThatRun) {
  mcl::Lock held(mcl::MemcachedClient(name), "key", {.renew = true});
  held.lock();
  sim::set_name(name, {second.ip()});
  sim::sleep(10'100ms);  // the first renewal looks the name up
  sim::Process([] {
    const std::string said = message_of<mcl::ServersDiffer>(
        [] { (void)mcl::Lock(mcl::MemcachedClient(name), "key").try_lock(); });
    EXPECT_NE(said.find("clients that run still lock at 127.0.0.2"), std::string::npos) << said;
  }).join();
  sim::sleep(1min);
  EXPECT_TRUE(held.owns_lock());
}

// Fault: a name leads to another server, at which other clients lock already. Promise: a holder is
// notified of its loss, and the client then locks at the new server.
TEST_F(Names, ThatLeadToAnotherServerInUseAreFollowed) {
  const mcl::MemcachedClient client(name);
  mcl::Lock held(client, "key", {.renew = true});
  held.lock();
  sim::Process([&] {
    EXPECT_TRUE(mcl::Lock(mcl::MemcachedClient(second.ip()), "key").try_lock());
  }).join();
  sim::set_name(name, {second.ip()});
  sim::sleep(20'600ms);  // one renewal looks the name up, and the next one follows it
  EXPECT_TRUE(held.lost().stop_requested());
  sim::sleep(1s);
  mcl::Lock next(client, "other");
  EXPECT_THROW(next.lock(), mcl::ServersDiffer) << "the old server still answers";
  sim::sleep(1s);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { next.lock(); }), 29s, 29'100ms))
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
  sim::set_name(name, {first.ip()});
  sim::partition(&former.host(), sim::anyone);
  sim::sleep(1min);
  mcl::Lock lock(client, "key");
  EXPECT_THROW((void)lock.try_lock(), mcl::Unavailable) << "by the connection to the old address";
  EXPECT_TRUE(lock.try_lock());
  EXPECT_TRUE(renewed.owns_lock());
  EXPECT_EQ(renewed.release(), mcl::Release::released);
  former.kill();
}

// Fault: a new server replaces the old one at another address under the same name, as with
// containers. Promise: the holder is notified of its loss, and the lock can be acquired again.
TEST_F(Names, MayLeadToANewServerWhenTheOldOneIsGone) {
  second.stop();
  const mcl::MemcachedClient client(name);
  mcl::Lock held(client, "key", {.renew = true});
  held.lock();
  const auto before = held.fencing_token();
  first.stop();
  sim::set_name(name, {second.ip()});
  sim::sleep(1s);  // tokens rise with the time of a server's start
  second.start();
  mcl::Lock next(client, "key");
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { next.lock(); }), 30s, 30'100ms));
  EXPECT_TRUE(held.lost().stop_requested());
  EXPECT_GT(next.fencing_token(), before);
}

}  // namespace
}  // namespace names_test
