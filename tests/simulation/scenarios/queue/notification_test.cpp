// Waiters that are notified by datagram that they hold the lock. The datagrams may be late,
// doubled, forged or lost.
#include <arpa/inet.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstdlib>
#include <utility>
#include <vector>

#include "scenario.hpp"
#include "support/hand_written.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"
#include "support/loopback.hpp"
#include "support/recorder.hpp"
#include "support/reserved_port.hpp"
#include "unexposed_lock.hpp"

namespace notification_test {
namespace {

class Notifications : public HandWritten<sim::Server> {
 protected:
  /// Only such a lock relies on a datagram. Like stranger(), it uses no local queue.
  [[nodiscard]] UnexposedLock soft_lock() const {
    return {client, "key", {.owner = mcl::OwnerId::unique()}};
  }
  /// Returns when a waiter has joined the queue, and pauses between two polls.
  void await_sleeping_waiter() const {
    sim::await([&] { return sim::waiters(server) == 1; });
    sim::sleep(500ms);
    const long reads = server.counted({"cmd_get"});
    sim::await([&] { return server.counted({"cmd_get"}) > reads; });
    sim::sleep(5ms);
  }
  [[nodiscard]] std::string waiting_token() const { return part("[?*]([0-9a-f]{32}\\.[0-9]+):x:"); }
  /// Sends a datagram to a NOTIFY_ADDRESS.
  static void send(const std::string& address, const std::string& text) {
    const int from = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    sockaddr_in to = loopback(std::stoi(address.substr(address.find('.') + 1)));
    to.sin_addr.s_addr = htonl(static_cast<std::uint32_t>(std::stoul(address, nullptr, 16)));
    EXPECT_EQ(sendto(from, text.data(), text.size(), 0, reinterpret_cast<const sockaddr*>(&to),
                     sizeof to),
              static_cast<ssize_t>(text.size()));
    close(from);
  }
  /// The datagram that notifies this waiter that it holds the lock, made from the record as it is.
  [[nodiscard]] std::string message(const std::string& token) const {
    const std::string found = server.ask("gets memcachedlock:key\r\n");
    const std::string item = server.ask("gets memcachedlock:^server\r\n");
    std::smatch cas;
    std::smatch known;
    EXPECT_TRUE(std::regex_search(found, cas, std::regex("VALUE [^ ]+ 0 [0-9]+ ([0-9]+)")));
    EXPECT_TRUE(std::regex_search(item, known,
                                  std::regex("VALUE [^ ]+ 0 [0-9]+ ([0-9]+)\r\nmcl-server1 "
                                             "([0-9a-f]+) ")));
    return "mcl-grant1 " + token + " " + std::to_string(std::stoull(known[2], nullptr, 16)) + " " +
           known[1].str() + " " + cas[1].str() + " alone mcl2 " + part("^mcl2 ([0-9]+) ") + " *" +
           part("[?*](" + token + "[^ ]*)");
  }
  /// Ends the holder's entry, and notifies the first waiter.
  void grant_and_notify() const {
    const std::string at = address();
    const std::string said = message(waiting_token());
    append(" -held.1");
    send(at, said);
  }

  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address(), {.observer = recorder}};
};

// Promise: when processes pass a lock on to each other, most waiters are notified, and need not
// poll.
TEST_F(Notifications, MostWaitersAreNotified) {
  bool is_held = false;
  std::vector<sim::Process> processes;
  for (int i = 0; i < 4; ++i) {
    processes.emplace_back([&] {
      const mcl::MemcachedClient own(server.address(), {.observer = recorder});
      const auto work = [&] {
        for (int round = 0; round < 25; ++round) {
          mcl::Lock lock(own, "key");
          lock.lock();
          EXPECT_FALSE(std::exchange(is_held, true));
          sim::sleep(100us);
          is_held = false;
        }
      };
      const std::jthread second(work);
      work();
    });
  }
  processes.clear();
  EXPECT_GT(recorder->count(mcl::GrantKind::notified), 3 * recorder->count(mcl::GrantKind::polled));
}

// Promise: a datagram grants a lock only if it has the acquisition id of a wait that is going on.
TEST_F(Notifications, ForgedMessagesGrantNothing) {
  put_holder();
  bool has = false;
  std::jthread waiter([&] {
    auto lock = soft_lock();
    lock.lock();
    has = true;
  });
  await_sleeping_waiter();
  const std::string token = waiting_token();
  const std::string process = token.substr(0, 32);
  const std::string good = message(token);
  const std::string rest = good.substr(good.find(' ', 12));
  std::string flipped = token;
  flipped[31] = flipped[31] == '0' ? '1' : '0';
  const std::string junk[] = {
      "", "x", std::string(1'200, ' '), std::string(9'000, 'x'), "mcl-grant1 ",
      "mcl-grant1 " + process, "mcl-grant1 " + process + rest, "mcl-grant1 " + process + "." + rest,
      "mcl-grant1 " + process + ".999999" + rest, "mcl-grant1 " + flipped + rest,
      "mcl-grant2 " + token + rest, "mcl-grant1 " + token,
      "mcl-grant1 " + token + " 1 1 x alone mcl2 0",
      "mcl-grant1 " + token + " 1 1 7 half " + record(),
      // The waiter polls if the record in the message does not name it, or can't be read.
      "mcl-grant1 " + token + " 1 1 7 alone ", "mcl-grant1 " + token + " 1 1 7 alone mcl3 0",
      "mcl-grant1 " + token + " 1 1 7 others mcl2 0 +t.1:x"};
  const std::string at = address();
  for (const std::string& text : junk) {
    send(at, text);
    sim::sleep(sim::between(1us, 10ms));
  }
  sim::sleep(1s);
  EXPECT_FALSE(has);
  EXPECT_EQ(recorder->count(mcl::GrantKind::notified), 0);
  grant_and_notify();
  waiter.join();
  EXPECT_TRUE(has);
}

// Fault: a datagram comes again while its receiver waits anew. Promise: it grants nothing.
TEST_F(Notifications, AMessageOfAnEarlierWaitIsIgnored) {
  put_holder();
  std::string said;
  std::string at;
  {
    std::jthread waiter([&] { lock_once(soft_lock()); });
    await_sleeping_waiter();
    at = address();
    const std::string token = waiting_token();
    said = message(token);
    append(" -held.1");
    send(at, said);
  }
  put_holder();
  bool has = false;
  std::jthread waiter([&] {
    auto lock = soft_lock();
    lock.lock();
    has = true;
  });
  sim::await([&] { return address() == at; });
  for (int i = 0; i < 20; ++i) send(at, said);
  sim::sleep(1s);
  EXPECT_FALSE(has);
  append(" -held.1");
}

// Fault: a process is stopped while it waits. It is granted the lock, its entry is removed, and
// only then the notification comes. Promise: the process does not take the lock for its own.
TEST_F(Notifications, AMessageThatComesTooLateIsNotBelieved) {
  put_holder();
  bool has = false;
  const sim::Process waiter([&] {
    UnexposedLock lock(mcl::MemcachedClient(server.address()), "key");
    lock.lock();
    has = true;
    EXPECT_EQ(lock.release(), mcl::Release::released);
  });
  await_sleeping_waiter();
  waiter.pause();
  const std::string token = waiting_token();
  const std::string at = address();
  const std::string said = message(token);
  append(" -held.1");
  sim::sleep(2s);  // the grace
  append(" !" + token + ":0 ?" + entry("next.1", time_in(3'600)));
  send(at, said);
  sim::sleep(1ms);
  waiter.resume();
  sim::sleep(10ms);
  EXPECT_EQ(sim::waiters(server), 1);  // it queued again
  EXPECT_FALSE(has);
  append(" -next.1");
}

// Promise: with notifications switched off, waiters get the lock by polling, and publish no port.
TEST_F(Notifications, WithoutNotificationsWaitersPoll) {
  for (const bool by_environment : {false, true}) {
    put_holder();
    const sim::Process waiter([&] {
      if (by_environment) setenv("MEMCACHEDLOCK_NOTIFY", "off", 1);
      const auto mine = std::make_shared<Recorder>();
      const auto own =
          mcl::MemcachedClient(server.address(), {.notify = by_environment, .observer = mine});
      auto lock = stranger(own);
      lock.lock();
      EXPECT_EQ(mine->count(mcl::GrantKind::notified), 0);
      EXPECT_EQ(mine->count(mcl::GrantKind::polled), 1);
      EXPECT_EQ(lock.release(), mcl::Release::released);
    });
    await_sleeping_waiter();
    EXPECT_EQ(address(), "") << record();
    append(" -held.1");
    EXPECT_LE(sim::time_of([&] { waiter.join(); }), 55ms);  // `interval` is 50 ms
  }
}

// Fault: no waiter is notified. Promise: all of them get the lock by polling.
TEST_F(Notifications, WaitersPollWhenMessagesAreLost) {
  constexpr int count = 5;
  sim::faults.udp_loss = 1;
  put_holder();
  std::vector<sim::Process> waiters;
  for (int i = 0; i < count; ++i) {
    waiters.emplace_back([&] {
      lock_once(mcl::Lock(mcl::MemcachedClient(server.address(), {.observer = recorder}), "key"));
    });
  }
  sim::sleep(1s);
  EXPECT_EQ(sim::waiters(server), count);
  append(" -held.1");
  // The first waiter polls every 250 ms, and the others every 500 ms.
  EXPECT_LE(sim::time_of([&] { waiters.clear(); }), 250ms + (count - 1) * 500ms);
  EXPECT_EQ(recorder->count(mcl::GrantKind::polled), count);
  EXPECT_EQ(record(), "");
}

// Promise: one waiting thread reads the socket for all of its process. When it gives up, another
// one takes over.
TEST_F(Notifications, OneThreadReadsForTheWholeProcess) {
  put_holder();
  std::stop_source stop;
  bool has = false;
  std::jthread first([&] {
    auto lock = stranger(client);
    EXPECT_THROW(lock.lock(stop.get_token()), mcl::Cancelled);
  });
  sim::await([&] { return sim::waiters(server) == 1; });
  std::jthread second([&] {
    auto lock = stranger(client);
    lock.lock();
    has = true;
  });
  sim::await([&] { return sim::waiters(server) == 2; });
  stop.request_stop();
  first.join();
  EXPECT_EQ(sim::waiters(server), 1);
  await_sleeping_waiter();
  const std::string token = mcl::inspect(client, "key")->waiters.at(0).acquisition_id();
  const std::string said = message(token);
  append(" -held.1");
  send(address(token), said);
  second.join();
  EXPECT_TRUE(has);
  EXPECT_EQ(recorder->count(mcl::GrantKind::notified), 1);
}

// Promise: a lock that is reserved before its lease is confirmed has the whole lease when it is
// taken up again.
TEST_F(Notifications, AReservationIsTakenUpForTheWholeLease) {
  put_holder();
  mcl::ZLock<Conflict> lock(client, "key", {.owner = mcl::OwnerId::unique()});
  std::jthread waiter([&] {
    lock.lock();
    lock.reserve();
    lock.lock();
  });
  await_sleeping_waiter();
  grant_and_notify();
  waiter.join();
  EXPECT_TRUE(sim::is_within(lock.remaining(), 30s - 10ms, 30s));
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

/// Receives the datagrams that are sent to a port.
class Spy {
 public:
  Spy() : port_(reserve_port()), socket_(socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0)) {
    const sockaddr_in address = loopback(port_);
    EXPECT_EQ(bind(socket_, reinterpret_cast<const sockaddr*>(&address), sizeof address), 0);
  }
  ~Spy() { close(socket_); }
  Spy(const Spy&) = delete;
  Spy& operator=(const Spy&) = delete;
  /// The entry of a holder or waiter that is notified at this port.
  [[nodiscard]] std::string entry(const std::string& token, const std::string& end) const {
    return token + ":x:1000:" + end + ":0:1:7f000001." + std::to_string(port_) + ":-@h:1:1";
  }
  /// The next datagram, which must come within 30 ms.
  [[nodiscard]] std::string receive() const {
    pollfd readable{socket_, POLLIN, 0};
    EXPECT_EQ(poll(&readable, 1, 30), 1);
    std::string received(2'000, ' ');
    const ssize_t size = recv(socket_, received.data(), received.size(), 0);
    received.resize(static_cast<std::size_t>(std::max<ssize_t>(size, 0)));
    return received;
  }

 private:
  const int port_;
  const int socket_;
};

// Promise: the first waiter notifies the holder that it waits. Then the release does not try to
// delete the item first, which memcached would refuse.
TEST_F(Notifications, TheFirstWaiterNotifiesTheHolder) {
  const Spy spy;
  put("mcl2 " + time_in(7'200) + " +" + spy.entry("held.1", time_in(3'600)));
  {
    std::jthread waiter([&] {
      auto lock = stranger(client);
      lock.lock();
      // The check after an unlock() may send a `cas`, which would be counted below.
      EXPECT_EQ(lock.release(), mcl::Release::released);
    });
    std::array datagrams{spy.receive(), spy.receive()};
    std::ranges::sort(datagrams);  // the network may reorder them
    EXPECT_TRUE(datagrams[0].starts_with("mcl-behind1 "));
    EXPECT_EQ(datagrams[1], "mcl-queue1 held.1");
    append(" -held.1");
  }
  for (const bool is_granted : {true, false}) {  // this process has a socket now
    mcl::Lock holder(client, "key");
    holder.lock();
    ASSERT_NE(address("", "[+]"), "") << record();
    append(" ?" + entry("next.1", time_in(3'600)));
    if (is_granted) send(address("", "[+]"), "mcl-queue1 " + part("[+]([0-9a-f]{32}\\.[0-9]+):"));
    sim::sleep(10ms);  // after a shorter turn, a waiter is expected anyway
    const long refused = server.counted({"cas_badval"});
    EXPECT_EQ(holder.release(), mcl::Release::released);
    EXPECT_EQ(server.counted({"cas_badval"}), refused + (is_granted ? 0 : 1));
    append(" -next.1");
  }
}

// Promise: a holder notifies the next waiter, although its own process has never waited.
TEST_F(Notifications, AHolderThatNeverWaitedNotifiesTheNext) {
  const Spy spy;
  mcl::Lock holder(client, "key");
  holder.lock();
  append(" ?" + spy.entry("next.1", time_in(3'600)));
  EXPECT_EQ(holder.release(), mcl::Release::released);
  EXPECT_EQ(spy.receive(), "mcl-next1 next.1");
  EXPECT_TRUE(spy.receive().starts_with("mcl-grant1 next.1 "));
  append(" -next.1");
}

TEST_F(Notifications, AReaderThatIsNotTheLastOneSendsNoHint) {
  const Spy spy;
  mcl::Lock reader(client, "key", {.mode = mcl::Mode::shared});
  reader.lock();
  append(" ?" + std::regex_replace(spy.entry("other.1", time_in(3'600)), std::regex(":x:"), ":s:"));
  EXPECT_EQ(reader.release(), mcl::Release::released);
  EXPECT_FALSE(mcl::Lock(client, "key").try_lock_for(20ms));
  EXPECT_EQ(spy.receive(), "mcl-queue1 other.1");
  append(" -other.1");
}

// Promise: a message has no other waiter's acquisition id, because another program may have the
// port of a waiter that has died.
TEST_F(Notifications, AMessageHasOnlyItsReceiversToken) {
  const Spy spy;
  mcl::Lock holder(client, "key");
  holder.lock();
  append(" ?" + spy.entry("dead.1", time_in(3'600)));
  std::jthread waiter([&] { lock_once(stranger(client)); });
  sim::await([&] { return sim::waiters(server) == 2; });
  EXPECT_EQ(holder.release(), mcl::Release::released);
  EXPECT_TRUE(spy.receive().starts_with("mcl-behind1 "));
  EXPECT_EQ(spy.receive(), "mcl-next1 dead.1");
  const std::string received = spy.receive();
  EXPECT_TRUE(received.starts_with("mcl-grant1 dead.1 ")) << received;
  EXPECT_NE(received.find(" others mcl2 "), std::string::npos) << received;
  EXPECT_FALSE(std::regex_search(received, std::regex("[0-9a-f]{32}"))) << received;
  append(" -dead.1");
}

// Fault: the NUMBER in the server's item was raised during the wait. Promise: the waiter's fencing
// token has the new NUMBER, and so is higher than all before.
TEST_F(Notifications, AFencingTokenHasTheServersLatestNumber) {
  put_holder();
  auto lock = soft_lock();
  std::jthread waiter([&] { lock.lock(); });
  await_sleeping_waiter();
  const std::string epoch = server.get("memcachedlock:^server");
  std::smatch match;
  ASSERT_TRUE(std::regex_match(epoch, match, std::regex("(mcl-server1 [0-9a-f]+ )([0-9]+)( .*)")));
  const std::uint64_t raised = std::stoull(match[2]) + 1'000'000;
  const std::string next = match[1].str() + std::to_string(raised) + match[3].str();
  server.ask("set memcachedlock:^server 0 0 " + std::to_string(next.size()) + "\r\n" + next +
             "\r\n");
  grant_and_notify();
  waiter.join();
  EXPECT_GE(lock.fencing_token().epoch, raised);
}

// Promise: a soft waiter that was notified soon confirms, and gets its whole lease.
TEST_F(Notifications, TheLeaseBeginsWhenItIsConfirmed) {
  put_holder();
  auto lock = soft_lock();
  std::jthread waiter([&] { lock.lock(); });
  await_sleeping_waiter();
  const std::string token = waiting_token();
  grant_and_notify();
  waiter.join();
  EXPECT_TRUE(lock.owns_lock());
  EXPECT_LE(lock.remaining(), 2s);  // the grace
  sim::sleep(52ms);
  EXPECT_TRUE(sim::is_within(lock.remaining(), 30s - 10ms, 30s));
  EXPECT_EQ(part("[+=](" + token + "):"), token) << record();
  EXPECT_EQ(lock.release(), mcl::Release::released);

  // If its entry is removed before it confirms, it reports the loss.
  put_holder();
  std::jthread again([&] { lock.lock(); });
  await_sleeping_waiter();
  const std::string second = waiting_token();
  const std::string again_at = address();
  const std::string said_again = message(second);
  append(" -held.1 !" + second + ":0");
  send(again_at, said_again);
  again.join();
  const auto lost = lock.lost();
  EXPECT_FALSE(lost.stop_requested());
  sim::sleep(52ms);
  EXPECT_TRUE(lost.stop_requested());
}

}  // namespace
}  // namespace notification_test
