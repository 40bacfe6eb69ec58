// The requests that memcached gets, byte for byte. Names replace tokens, times and CAS ids, which
// differ each time.
#include <regex>
#include <string>
#include <thread>
#include <utility>

#include "scenario.hpp"
#include "support/fault_proxy.hpp"
#include "support/lock_once.hpp"

namespace wire_test {
namespace {

class Wire : public testing::Test {
 protected:
  /// The requests that `action` sends. If it returns before they are sent, `end` is how the last
  /// one ends.
  template <class Action>
  std::string sent_by(const Action& action, const std::string& end = "") {
    proxy.arm({});
    action();
    const auto is_sent = [&] { return proxy.requests().find(end) != std::string::npos; };
    sim::await(is_sent);
    std::string text = proxy.requests();
    if (!end.empty()) text.resize(text.find(end) + end.size());
    const std::pair<const char*, const char*> changing[]{
        {"[0-9a-f]{32}\\.[0-9]+", "TOKEN"},
        {":x:([0-9]+):[0-9]+:([0-9]+):[0-9]+:", ":x:$1:END:$2:SINCE:"},
        {"SINCE:[0-9a-f]{8}\\.[0-9]+:", "SINCE:ADDRESS:"},
        {"@[^ \\r]+", "@PLACE"},
        {"=TOKEN:[0-9]+", "=TOKEN:END"},
        {"%TOKEN:([0-9]+):[0-9]+", "%TOKEN:$1:END"},
        {"#TOKEN:[0-9]+:[0-9]+", "#TOKEN:FENCE"},
        {"mcl2 [0-9]+", "mcl2 EXPIRY"},
        {" ~[0-9]+:[0-9]+:[0-9]+", ""},
        {"(add|cas|append) ([^ ]+) ([0-9]+) [0-9]+ [0-9]+", "$1 $2 $3 TTL SIZE"},
        {"(SIZE) [0-9]+", "$1 CAS"},
        {"\\r\\n", "\n"},
        {"quit\n", ""}};  // from the first contact, at some time
    for (const auto& [from, to] : changing) text = std::regex_replace(text, std::regex(from), to);
    return text;
  }
  /// Leaves the client with an open connection that has no deleted key to read.
  void connect() const {
    warm_up(client);
    (void)mcl::inspect(client, "key");
  }
  /// The end of the removal by unlock(), whose value is empty.
  const std::string removal = " noreply\r\n\r\n";
  /// The end of an acquire's request.
  const std::string question = " memcachedlock:^server\r\n";
  const sim::Server server;
  FaultProxy proxy{server.port()};
  const mcl::MemcachedClient client{proxy.address(), {.connections = 1}};
};

TEST_F(Wire, AnAcquireAnExtensionAndARelease) {
  connect();
  mcl::Lock lock(client, "key");
  EXPECT_EQ(sent_by([&] { lock.lock(); }),
            "add memcachedlock:key 0 TTL SIZE noreply\n"
            "mcl2 EXPIRY +TOKEN:x:30000:END:0:SINCE:ADDRESS:-@PLACE\n"
            "gets memcachedlock:key memcachedlock:^server\n");
  const auto extend = [&] { EXPECT_TRUE(lock.extend()); };
  EXPECT_EQ(sent_by(extend),
            "cas memcachedlock:key 0 TTL SIZE CAS noreply\n"
            "mcl2 EXPIRY +TOKEN:x:30000:END:1:SINCE:ADDRESS:-@PLACE #TOKEN:FENCE\n"
            "gets memcachedlock:key memcachedlock:^server\n");
  EXPECT_EQ(sent_by([&] { EXPECT_EQ(lock.release(), mcl::Release::released); }),
            "cas memcachedlock:key 0 TTL SIZE CAS\n"
            "\n");

  // The next read, and only that one, makes memcached free the deleted record.
  const auto inspect_other = [&] { (void)mcl::inspect(client, "other"); };
  const std::string read = "gets memcachedlock:other memcachedlock:^server";
  EXPECT_TRUE(sent_by(inspect_other).starts_with(read + " memcachedlock:key\n"));
  EXPECT_TRUE(sent_by(inspect_other).starts_with(read + "\n"));
}

// unlock() asks for no answer (`noreply`), because it does not wait for one.
TEST_F(Wire, AnUnlock) {
  connect();
  mcl::Lock lock(client, "key");
  lock.lock();
  // The check that follows takes another connection, so the proxy may see it first. That
  // connection is new, so it begins with the server's clock.
  const std::regex check(
      "version\n|stats ?\n|gets \\S+ memcachedlock:\\^server\n|cas [^\n]+ CAS\n\n");
  EXPECT_EQ(std::regex_replace(sent_by([&] { lock.unlock(); }, removal), check, ""),
            "cas memcachedlock:key 0 TTL SIZE CAS noreply\n"
            "\n");
}

TEST_F(Wire, AFailedAcquireAndItsPolls) {
  mcl::Lock holder(client, "key");
  holder.lock();
  mcl::Lock lock(client, "key");
  const auto wait = [&] { EXPECT_FALSE(lock.try_lock_for(20ms)); };
  // Behind a holder in this process, the poll tries to create the record, like the first request.
  const std::string attempt =
      "add memcachedlock:key 0 TTL SIZE noreply\n"
      "mcl2 EXPIRY +TOKEN:x:30000:END:0:SINCE:-:-@PLACE\n"
      "gets memcachedlock:key memcachedlock:^server\n";
  EXPECT_EQ(sent_by(wait), attempt + attempt);
}

TEST_F(Wire, ANamedOwner) {
  connect();
  const mcl::OwnerId owner = mcl::OwnerId::named("owner");
  mcl::RLock lock(client, "key", {.owner = owner});
  // A named owner's fencing token is written to the record, because other members share it.
  EXPECT_EQ(sent_by([&] { lock.lock(); }),
            "add memcachedlock:key 0 TTL SIZE noreply\n"
            "mcl2 EXPIRY +TOKEN:x:30000:END:0:SINCE:ADDRESS:n:owner@PLACE\n"
            "gets memcachedlock:key memcachedlock:^server\n"
            "append memcachedlock:key 0 TTL SIZE noreply\n"
            " #TOKEN:FENCE\n"
            "gets memcachedlock:key memcachedlock:^server\n");
  // Reentry sends nothing.
  mcl::RLock inner(client, "key", {.owner = owner});
  EXPECT_EQ(sent_by([&] { inner.lock(); }), "");
  EXPECT_EQ(sent_by([&] { inner.unlock(); }), "");
}

TEST_F(Wire, AReservation) {
  struct Conflict {};
  connect();
  const auto owner = mcl::OwnerId::unique();
  mcl::ZLock<Conflict> lock(client, "key",
                            {.owner = owner, .transaction = mcl::Transaction::outside});
  const auto run = [&] {
    EXPECT_THROW(lock.run([](const mcl::Lease&, bool) { throw Conflict(); }), Conflict);
  };
  EXPECT_EQ(sent_by(run),
            "add memcachedlock:key 0 TTL SIZE noreply\n"
            "mcl2 EXPIRY +TOKEN:x:30000:END:0:SINCE:ADDRESS:-@PLACE\n"
            "gets memcachedlock:key memcachedlock:^server\n"
            "cas memcachedlock:key 0 TTL SIZE CAS noreply\n"
            "mcl2 EXPIRY +TOKEN:x:30000:END:0:SINCE:ADDRESS:-@PLACE %TOKEN:0:END #TOKEN:FENCE\n"
            "gets memcachedlock:key memcachedlock:^server\n");
  EXPECT_EQ(sent_by([&] { lock.run([](const mcl::Lease&, bool) {}); }, question),
            "cas memcachedlock:key 0 TTL SIZE CAS noreply\n"
            "mcl2 EXPIRY +TOKEN:x:30000:END:2:SINCE:ADDRESS:-@PLACE #TOKEN:FENCE\n"
            "gets memcachedlock:key memcachedlock:^server\n");
}

// A waiter joins the queue, gets the lock, renews it while another client waits, and releases it.
TEST_F(Wire, AQueue) {
  const mcl::MemcachedClient other(server.address());
  const mcl::LockOptions mine{.owner = mcl::OwnerId::unique()};
  mcl::Lock holder(other, "key");
  mcl::RLock lock(client, "key", mine);
  connect();
  holder.lock();
  const auto wait = [&] {
    std::jthread waiter([&] { lock.lock(); });
    // The waiter has joined the queue once it polls.
    sim::await([&] {
      return proxy.requests().find("\r\ngets memcachedlock:key\r\n") != std::string::npos;
    });
    holder.unlock();
    waiter.join();
    // The waiter that was notified gets its whole lease a little later, when it confirms.
    sim::await([&] { return lock.remaining() > 2s; });
  };
  const std::string sent =
      std::regex_replace(sent_by(wait), std::regex("(gets memcachedlock:key\n)+"), "");
  // The waiter postpones the item's expiry by `cas`. It is notified of its lock, so the grant takes
  // no request.
  const std::string waiting =
      "add memcachedlock:key 0 TTL SIZE noreply\n"
      "mcl2 EXPIRY +TOKEN:x:30000:END:0:SINCE:ADDRESS:-@PLACE\n"
      "gets memcachedlock:key memcachedlock:^server\n"
      "append memcachedlock:key 0 TTL SIZE noreply\n"
      " ?TOKEN:x:30000:END:0:SINCE:ADDRESS:-@PLACE\n"
      "gets memcachedlock:key memcachedlock:^server\n"
      "cas memcachedlock:key 0 TTL SIZE CAS noreply\n"
      "mcl2 EXPIRY +TOKEN:x:30000:END:0:SINCE:-:-@PLACE"
      " *TOKEN:x:30000:END:0:SINCE:ADDRESS:-@PLACE\n"
      "gets memcachedlock:key memcachedlock:^server\n";
  EXPECT_EQ(sent.substr(0, waiting.size()), waiting);
  // The confirmation is an `append` if the waiter polls at the very moment of the notification.
  const std::regex confirmation(
      "cas [^\n]+\nmcl2 EXPIRY \\+TOKEN:x:30000:END:1:SINCE:ADDRESS:-@PLACE #TOKEN:FENCE\n"
      "|append [^\n]+\n =TOKEN:END\n");
  EXPECT_TRUE(std::regex_search(sent.substr(waiting.size()), confirmation)) << sent;
  std::jthread next(
      [&] { lock_once(mcl::RLock(other, "key", {.owner = mcl::OwnerId::unique()})); });
  sim::await([&] { return sim::waiters(server) == 1; });
  EXPECT_TRUE(lock.extend());  // reads that a client waits
  const auto extend = [&] { EXPECT_TRUE(lock.extend()); };
  EXPECT_EQ(sent_by(extend),
            "append memcachedlock:key 0 TTL SIZE noreply\n"
            " =TOKEN:END\n"
            "gets memcachedlock:key memcachedlock:^server\n");
  EXPECT_EQ(sent_by([&] { lock.unlock(); }),
            "append memcachedlock:key 0 TTL SIZE noreply\n"
            " -TOKEN\n"
            "gets memcachedlock:key memcachedlock:^server\n");
}

}  // namespace
}  // namespace wire_test
