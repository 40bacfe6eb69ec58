// Waiters that are notified by datagram that they hold the lock. The datagrams may be late,
// doubled, forged or lost.
#include <arpa/inet.h>
#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <ctime>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/between_processes.hpp"
#include "support/child.hpp"
#include "support/hand_written.hpp"
#include "support/local_server.hpp"
#include "support/lock_once.hpp"
#include "support/loopback.hpp"
#include "support/patient_client.hpp"
#include "support/queued.hpp"
#include "support/recorder.hpp"
#include "support/reserved_port.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace notification_test {
namespace {

class Notifications : public HandWritten {
 protected:
  /// The UDP port in an entry, by default in that of the first waiter; 0 if there is none.
  [[nodiscard]] int port(const std::string& token = "", const std::string& kind = "[?*]") const {
    return static_cast<int>(number(kind + token + "[^ ]*:7f000001\\.([0-9]+):"));
  }
  [[nodiscard]] std::string waiting_token() const { return part("[?*]([0-9a-f]{32}\\.[0-9]+):x:"); }
  static void send(int port, const std::string& text) {
    const int from = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    const sockaddr_in to = loopback(port);
    EXPECT_EQ(sendto(from, text.data(), text.size(), 0, reinterpret_cast<const sockaddr*>(&to),
                     sizeof to),
              static_cast<ssize_t>(text.size()));
    close(from);
  }
  /// The datagram that notifies this waiter that it holds the lock, made from the record as it is.
  [[nodiscard]] std::string message(const std::string& token) const {
    const std::string found = server.ask("gets memcachedlock:key\r\n", "END\r\n");
    const std::string item = server.ask("gets memcachedlock:^server\r\n", "END\r\n");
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
    const int at = port();
    const std::string said = message(waiting_token());
    append(" -held.1");
    send(at, said);
  }
  /// A lock that another process holds for an hour.
  void put_holder() const {
    put("mcl2 " + time_in(7'200) + " +" + entry("held.1", time_in(3'600)));
  }

  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client = patient_client(server.address(), {.observer = recorder});
};

// Promise: when processes pass a lock on to each other, most waiters are notified, and need not
// poll.
TEST_F(Notifications, MostWaitersAreNotified) {
  constexpr int processes = 4;
  constexpr int times = 100;
  Shared<std::atomic<int>> notified;
  Shared<std::atomic<int>> found;
  Shared<std::atomic<int>> inside;
  std::vector<pid_t> children;
  for (int i = 0; i < processes; ++i) {
    children.push_back(in_child([&] {
      const auto mine = std::make_shared<Recorder>();
      const auto own = patient_client(server.address(), {.observer = mine});
      bool alone = true;
      std::vector<std::jthread> threads;
      for (int t = 0; t < 2; ++t) {
        threads.emplace_back([&] {
          for (int n = 0; n < times; ++n) {
            mcl::Lock lock(own, "key");
            lock.lock();
            alone = inside->fetch_add(1) == 0 && alone;
            --*inside;
          }
        });
      }
      threads.clear();
      *notified += mine->count(mcl::GrantKind::told);
      *found += mine->count(mcl::GrantKind::found);
      return alone;
    }));
  }
  for (const pid_t child : children) EXPECT_TRUE(ended_well(child));
  EXPECT_GT(*notified, *found);
}

// Promise: a datagram grants a lock only if it has the acquisition id of a wait that is going on.
TEST_F(Notifications, ForgedMessagesGrantNothing) {
  put_holder();
  std::atomic<bool> has{false};
  std::jthread waiter([&] {
    auto lock = stranger(client, 1h);
    lock.lock();
    has = true;
  });
  ASSERT_TRUE(eventually([&] { return port() != 0; }));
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
  for (int round = 0; round < 20; ++round) {
    for (const std::string& text : junk) send(port(), text);
  }
  ASSERT_TRUE(eventually([&] { return server.counted({"cmd_get"}) > 40; }));
  EXPECT_FALSE(has);
  EXPECT_EQ(recorder->count(mcl::GrantKind::told), 0);
  grant_and_notify();
  waiter.join();
  EXPECT_TRUE(has);
}

// Fault: a datagram comes again while its receiver waits anew. Promise: it grants nothing.
TEST_F(Notifications, AMessageOfAnEarlierWaitIsIgnored) {
  put_holder();
  std::string said;
  int at = 0;
  {
    std::jthread waiter([&] { lock_once(stranger(client, 1h)); });
    ASSERT_TRUE(eventually([&] { return port() != 0; }));
    at = port();
    const std::string token = waiting_token();
    said = message(token);
    append(" -held.1");
    send(at, said);
  }
  put_holder();
  std::atomic<bool> has{false};
  std::jthread waiter([&] {
    auto lock = stranger(client, 1h);
    lock.lock();
    has = true;
  });
  ASSERT_TRUE(eventually([&] { return port() == at; }));
  for (int i = 0; i < 20; ++i) send(at, said);
  const long before = server.counted({"cmd_get"});
  ASSERT_TRUE(eventually([&] { return server.counted({"cmd_get"}) > before + 2; }));
  EXPECT_FALSE(has);
  append(" -held.1");
}

// Fault: a process is stopped while it waits. It is granted the lock, its entry is removed, and
// only then the notification comes. Promise: the process does not take the lock for its own.
TEST_F(Notifications, AMessageThatComesTooLateIsNotBelieved) {
  put_holder();
  Shared<std::atomic<int>> state;
  const pid_t child = in_child([&] {
    const auto own = patient_client(server.address());
    mcl::Lock lock(own, "key", {.timeout = 300ms});
    *state = 1;
    lock.lock();
    *state = 2;
    return lock.release() == mcl::Release::released;
  });
  ASSERT_TRUE(eventually([&] { return port() != 0; }));
  kill(child, SIGSTOP);
  const std::string token = waiting_token();
  const int at = port();
  const std::string said = message(token);
  append(" -held.1");
  std::this_thread::sleep_for(400ms);  // longer than its lease
  append(" !" + token + ":0 !" + token + ":1 ?" + entry("next.1", time_in(3'600)));
  send(at, said);
  kill(child, SIGCONT);
  ASSERT_TRUE(eventually([&] { return queued(server) == 1; }));  // it queued again
  EXPECT_EQ(*state, 1);
  append(" -next.1");
  EXPECT_TRUE(ended_well(child));
}

// Promise: with notifications switched off, waiters get the lock by polling, and publish no port.
TEST_F(Notifications, WithoutNotificationsWaitersPoll) {
  for (const bool by_environment : {false, true}) {
    put_holder();
    const pid_t child = in_child([&] {
      if (by_environment) setenv("MEMCACHEDLOCK_NOTIFY", "off", 1);
      const auto mine = std::make_shared<Recorder>();
      const auto own =
          patient_client(server.address(), {.notify = by_environment, .observer = mine});
      auto lock = stranger(own, 1h);
      lock.lock();
      EXPECT_EQ(mine->count(mcl::GrantKind::told), 0);
      EXPECT_EQ(mine->count(mcl::GrantKind::found), 1);
      return lock.release() == mcl::Release::released;
    });
    ASSERT_TRUE(eventually([&] { return queued(server) == 1; }));
    EXPECT_EQ(port(), 0) << record();
    append(" -held.1");
    EXPECT_TRUE(ended_well(child));
  }
}

// Fault: no waiter is notified. Promise: all of them get the lock by polling.
TEST_F(Notifications, WaitersPollWhenMessagesAreLost) {
  constexpr int waiters = 5;
  put_holder();
  std::vector<std::jthread> all;
  std::atomic<int> got{0};
  const auto silent = patient_client(server.address(), {.notify = false});
  for (int i = 0; i < waiters; ++i) {
    all.emplace_back([&] {
      auto lock = stranger(client, 1h);
      lock.lock();
      ++got;
    });
  }
  ASSERT_TRUE(eventually([&] { return queued(server) == waiters; }));
  append(" -held.1");
  EXPECT_TRUE(eventually([&] { return got == waiters; }));
  all.clear();
  EXPECT_GE(recorder->count(mcl::GrantKind::found), 1);
  EXPECT_TRUE(server.has_lost("memcachedlock:key"));
}

// Promise: one waiting thread reads the socket for all of its process. When it gives up, another
// one takes over.
TEST_F(Notifications, OneThreadReadsForTheWholeProcess) {
  put_holder();
  std::stop_source stop;
  std::atomic<bool> has{false};
  std::jthread first([&] {
    auto lock = stranger(client, 1h);
    EXPECT_THROW(lock.lock(stop.get_token()), mcl::Cancelled);
  });
  ASSERT_TRUE(eventually([&] { return queued(server) == 1; }));
  std::jthread second([&] {
    auto lock = stranger(client, 1h);
    lock.lock();
    has = true;
  });
  ASSERT_TRUE(eventually([&] { return queued(server) == 2; }));
  stop.request_stop();
  first.join();
  ASSERT_TRUE(eventually([&] { return queued(server) == 1; }));
  const auto waiting = mcl::inspect(patient_client(server.address()), "key")->waiters;
  const int at = port();
  const std::string said = message(waiting.at(0).token);
  append(" -held.1");
  send(at, said);
  second.join();
  EXPECT_TRUE(has);
  EXPECT_EQ(recorder->count(mcl::GrantKind::told) + recorder->count(mcl::GrantKind::found), 1);
}

// Fault: the program closes all descriptors, also the library's. Promise: the waiter does not spin,
// and gets the lock.
TEST_F(Notifications, ClosedDescriptorsAreMadeAnew) {
  put_holder();
  const pid_t child = in_child([&] {
    const auto own = patient_client(server.address());
    auto lock = stranger(own, 1h);
    std::jthread waiter([&] { lock.lock(); });
    EXPECT_TRUE(eventually([&] { return port() != 0; }));
    closefrom(3);
    const auto began = std::chrono::steady_clock::now();
    const std::clock_t used = std::clock();
    waiter.join();
    const std::chrono::duration<double> took = std::chrono::steady_clock::now() - began;
    const double busy = static_cast<double>(std::clock() - used) / CLOCKS_PER_SEC;
    EXPECT_LT(busy, took.count() / 2);
    return true;
  });
  EXPECT_TRUE(eventually([&] { return queued(server) == 1; }));
  std::this_thread::sleep_for(2s);  // time in which it would spin
  append(" -held.1");
  EXPECT_TRUE(ended_well(child));
}

// Promise: a forked child opens a socket of its own, and is notified there.
TEST_F(Notifications, AForkedChildIsNotifiedItself) {
  put_holder();
  std::jthread waiter([&] { lock_once(stranger(client, 1h)); });
  ASSERT_TRUE(eventually([&] { return port() != 0; }));
  const pid_t child = in_child([&] {
    auto lock = stranger(client, 1h);
    lock.lock();
    return lock.release() == mcl::Release::released;
  });
  ASSERT_TRUE(eventually([&] { return queued(server) == 2; }));
  const auto waiters = mcl::inspect(patient_client(server.address()), "key")->waiters;
  const int of_parent = port(waiters.at(0).token);
  const int of_child = port(waiters.at(1).token);
  EXPECT_NE(of_child, 0);
  EXPECT_NE(of_child, of_parent);
  const std::string said = message(waiters.at(1).token);
  append(" -" + waiters.at(0).token + " -held.1");
  send(of_child, said);
  EXPECT_TRUE(ended_well(child));
}

// Promise: a lock that is reserved before its lease is confirmed has the whole lease when it is
// taken up again.
TEST_F(Notifications, AReservationIsTakenUpForTheWholeLease) {
  put_holder();
  struct Conflict {};
  mcl::ZLock<Conflict> lock(client, "key",
                            {.timeout = 1h, .owner = mcl::OwnerId::unique(), .reservation = 1h});
  std::jthread waiter([&] {
    lock.lock();
    lock.reserve();
    lock.lock();
  });
  ASSERT_TRUE(eventually([&] { return port() != 0; }));
  grant_and_notify();
  waiter.join();
  EXPECT_GT(lock.remaining(), 50min);
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

/// Forks when a waiter of its process learns that it holds the lock.
class Forks : public Recorder {
 public:
  void on_grant(std::string_view server, mcl::GrantKind kind) override {
    Recorder::on_grant(server, kind);
    if (child == -1) child = fork();
  }
  pid_t child = -1;
};

// Fault: the process forks just when it learns that it holds the lock. Promise: the child does not
// hold the lock, and takes nothing from its parent.
TEST_F(Notifications, ACopyOfTheWaiterHoldsNothing) {
  for (const bool is_granted : {true, false}) {
    put_holder();
    const auto forks = std::make_shared<Forks>();
    Shared<std::atomic<int>> state;
    const pid_t process = in_child([&] {
      const auto own = patient_client(server.address(), {.notify = is_granted, .observer = forks});
      auto lock = stranger(own, 1h);
      const bool got = lock.try_lock_for(60s);
      if (forks->child == 0) {  // the child waits until the parent has released it
        if (*state != 1) *state = 3;
        _exit(got && lock.release() == mcl::Release::released ? 0 : 1);
      }
      if (!got || !lock.extend() || !eventually([&] { return queued(server) == 1; })) return false;
      if (!lock.extend()) return false;
      ++*state;
      return lock.release() == mcl::Release::released && ended_well(forks->child);
    });
    ASSERT_TRUE(eventually([&] { return queued(server) == 1; }));
    const std::string token = waiting_token();
    const int at = port();
    const std::string said = message(token);
    // The waiter must have read that it waits. Otherwise it finds the lock free, and does not fork.
    const long reads = server.counted({"cmd_get"});
    ASSERT_TRUE(eventually([&] { return server.counted({"cmd_get"}) > reads; }));
    append(" -held.1");
    if (is_granted) send(at, said);
    EXPECT_TRUE(ended_well(process));
    EXPECT_EQ(*state, 1);
  }
}

// Fault: the process forks when it gets the lock by removing expired entries. Promise: the child
// reports no error of the server, and waits until the parent has released the lock.
TEST_F(Notifications, AChildForkedWhileRemovingExpiredEntriesWaits) {
  const std::string soon = time_in(3);
  std::string many = "mcl2 " + time_in(7'200) + " +" + entry("held.1", soon);
  for (int i = 0; i < 20; ++i) many += " *" + entry("waits." + std::to_string(i), soon);
  put(many);
  const auto forks = std::make_shared<Forks>();
  const pid_t process = in_child([&] {
    const auto own = patient_client(server.address(), {.notify = false, .observer = forks});
    auto lock = stranger(own, 1h);
    const bool got = lock.try_lock_for(60s) && lock.release() == mcl::Release::released;
    if (forks->child == 0) _exit(got ? 0 : 1);
    return got && ended_well(forks->child);
  });
  EXPECT_TRUE(ended_well(process));
}

/// Receives the datagrams that are sent to a port.
class Spy {
 public:
  Spy() : port_(reserve_port()), socket_(socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0)) {
    const sockaddr_in address = loopback(port_);
    EXPECT_EQ(bind(socket_, reinterpret_cast<const sockaddr*>(&address), sizeof address), 0);
    const timeval limit{10, 0};
    EXPECT_EQ(setsockopt(socket_, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit), 0);
  }
  ~Spy() { close(socket_); }
  Spy(const Spy&) = delete;
  Spy& operator=(const Spy&) = delete;
  /// The entry of a holder or waiter that is notified at this port.
  [[nodiscard]] std::string entry(const std::string& token, const std::string& end) const {
    return token + ":x:1000:" + end + ":0:1:7f000001." + std::to_string(port_) + ":-@h:1:1";
  }
  /// The next datagram, or "" if none comes within 10 s.
  [[nodiscard]] std::string receive() const {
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
      auto lock = stranger(client, 1h);
      lock.lock();
      // The check after an unlock() may send a `cas`, which would be counted below.
      EXPECT_EQ(lock.release(), mcl::Release::released);
    });
    EXPECT_EQ(spy.receive(), "mcl-queue1 held.1");
    append(" -held.1");
  }
  for (const bool is_granted : {true, false}) {  // this process has a socket now
    mcl::Lock holder(client, "key");
    holder.lock();
    ASSERT_NE(port("", "[+]"), 0) << record();
    append(" ?" + entry("next.1", time_in(3'600)));
    if (is_granted) send(port("", "[+]"), "mcl-queue1 " + part("[+]([0-9a-f]{32}\\.[0-9]+):"));
    std::this_thread::sleep_for(10ms);  // after a shorter turn, a waiter is expected anyway
    const long refused = server.counted({"cas_badval"});
    EXPECT_EQ(holder.release(), mcl::Release::released);
    EXPECT_EQ(server.counted({"cas_badval"}), refused + (is_granted ? 0 : 1));
    append(" -next.1");
  }
}

// Promise: a holder notifies the next waiter, although its own process has never waited.
TEST_F(Notifications, AHolderThatNeverWaitedNotifiesTheNext) {
  const Spy spy;
  const pid_t child = in_child([&] {
    mcl::Lock holder(patient_client(server.address()), "key");
    holder.lock();
    append(" ?" + spy.entry("next.1", time_in(3'600)));
    return holder.release() == mcl::Release::released;
  });
  EXPECT_TRUE(ended_well(child));
  EXPECT_TRUE(spy.receive().starts_with("mcl-grant1 next.1 "));
  append(" -next.1");
}

// Promise: a message has no other waiter's acquisition id, because another program may have the
// port of a waiter that has died.
TEST_F(Notifications, AMessageHasOnlyItsReceiversToken) {
  const Spy spy;
  mcl::Lock holder(client, "key");
  holder.lock();
  append(" ?" + spy.entry("dead.1", time_in(3'600)));
  std::jthread waiter([&] { lock_once(stranger(client, 1h)); });
  ASSERT_TRUE(eventually([&] { return queued(server) == 2; }));
  EXPECT_EQ(holder.release(), mcl::Release::released);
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
  auto lock = stranger(client, 1h);
  std::jthread waiter([&] { lock.lock(); });
  ASSERT_TRUE(eventually([&] { return port() != 0; }));
  const std::string epoch = server.get("memcachedlock:^server");
  std::smatch match;
  ASSERT_TRUE(std::regex_match(epoch, match, std::regex("(mcl-server1 [0-9a-f]+ )([0-9]+)( .*)")));
  const std::uint64_t raised = std::stoull(match[2]) + 1'000'000;
  const std::string next = match[1].str() + std::to_string(raised) + match[3].str();
  (void)server.ask("set memcachedlock:^server 0 0 " + std::to_string(next.size()) + "\r\n" + next +
                   "\r\n");
  grant_and_notify();
  waiter.join();
  EXPECT_GE(lock.fencing_token().epoch, raised);
}

// Promise: a waiter that was notified soon confirms, and gets its whole lease.
TEST_F(Notifications, TheLeaseBeginsWhenItIsConfirmed) {
  put_holder();
  auto lock = stranger(client, 1h);
  std::jthread waiter([&] { lock.lock(); });
  ASSERT_TRUE(eventually([&] { return port() != 0; }));
  const std::string token = waiting_token();
  grant_and_notify();
  waiter.join();
  EXPECT_TRUE(lock.owns_lock());
  EXPECT_TRUE(eventually([&] { return lock.remaining() > 50min; }));
  EXPECT_EQ(part("[+=](" + token + "):"), token) << record();
  EXPECT_EQ(lock.release(), mcl::Release::released);

  // If its entry is removed before it confirms, it reports a loss or queues again.
  put_holder();
  std::jthread again([&] { lock.lock(); });
  ASSERT_TRUE(eventually([&] { return port() != 0; }));
  const std::string second = waiting_token();
  const int again_at = port();
  const std::string said_again = message(second);
  append(" -held.1 !" + second + ":0");
  send(again_at, said_again);
  again.join();
  const auto lost = lock.lost();
  EXPECT_TRUE(eventually([&] { return lost.stop_requested() || lock.remaining() > 50min; }));
}

}  // namespace
}  // namespace notification_test
