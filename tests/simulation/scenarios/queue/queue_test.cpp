// The order of waiters: in the local queue of a process, and in memcached between processes.
#include <algorithm>
#include <vector>

#include "scenario.hpp"
#include "support/fault_proxy.hpp"
#include "support/lock_once.hpp"
#include "support/recorder.hpp"

namespace queue_test {
namespace {

constexpr auto at_once = 10ms;         ///< Time for some round trips, but for no pause.
constexpr auto longest_pause = 250ms;  ///< Between two polls of the first waiter.

class Queue : public testing::TestWithParam<mcl::Protocol> {
 protected:
  [[nodiscard]] mcl::MemcachedClient client() const {
    return mcl::MemcachedClient(server.address(), options);
  }
  [[nodiscard]] mcl::MemcachedClient unobserved_client() const {
    return mcl::MemcachedClient(server.address(), {.protocol = GetParam()});
  }
  void await_waiters(int count) const {
    sim::await([&] { return sim::waiters(server) == count; });
  }
  void await_contended(int count) const {
    sim::await([&] { return recorder->count(mcl::EventKind::contended) >= count; });
  }
  /// Starts a process that acquires the lock, does `work`, and releases it. Returns when the
  /// process is the last in the queue.
  [[nodiscard]] sim::Process enqueue(const std::function<void(mcl::Lock&)>& work = {},
                                     const mcl::LockOptions& lock_options = {}) const {
    const int ahead = sim::waiters(server);
    sim::Process process([this, work, lock_options] {
      mcl::Lock lock(unobserved_client(), "key", lock_options);
      lock.lock();
      if (work) work(lock);
      EXPECT_EQ(lock.release(), mcl::Release::released);
    });
    await_waiters(ahead + 1);
    return process;
  }
  [[nodiscard]] long commands() const { return server.counted({"cmd_get", "cmd_set"}); }
  /// Lets this time pass, and returns the number of commands in it.
  [[nodiscard]] long commands_in(sim::Time length) const {
    const long before = commands();
    sim::sleep(length);
    return commands() - before;
  }

  sim::Server server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  mcl::ClientOptions options{.protocol = GetParam(), .observer = recorder};
};

TEST_P(Queue, ThreadsComeInTheirOrderAndOnlyOneAsks) {
  constexpr int threads = 20;
  const auto shared = client();
  mcl::Lock holder(shared, "key");
  holder.lock();
  // After this failed try a thread joins the local queue before it reports that the lock is
  // contended. So the next thread comes behind it.
  EXPECT_FALSE(mcl::Lock(shared, "key").try_lock());
  const int reported = recorder->count(mcl::EventKind::contended);
  std::vector<int> order;
  std::vector<mcl::FencingToken> tokens{holder.fencing_token()};
  std::vector<std::jthread> waiters;
  for (int i = 0; i < threads; ++i) {
    waiters.emplace_back([&, i] {
      mcl::Lock lock(shared, "key", {.interval = 1h});
      lock.lock();
      order.push_back(i);
      tokens.push_back(lock.fencing_token());
      EXPECT_EQ(lock.release(), mcl::Release::released);
    });
    await_contended(reported + i + 1);
  }
  sim::sleep(10ms);  // the first thread has polled, and sleeps
  const long before = commands();
  EXPECT_EQ(holder.release(), mcl::Release::released);
  waiters.clear();
  EXPECT_TRUE(std::is_sorted(order.begin(), order.end()));
  EXPECT_TRUE(std::is_sorted(tokens.begin(), tokens.end()));
  EXPECT_EQ(std::adjacent_find(tokens.begin(), tokens.end()), tokens.end());
  // A hand-over is a `cas` and a `gets` of two keys. The first thread's confirmation costs as much,
  // and the last release is one `cas`.
  EXPECT_LE(commands() - before, 3 * threads + 3 + 1);
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

TEST_P(Queue, AWaiterThatGivesUpBlocksNobody) {
  const auto shared = client();
  mcl::Lock holder(shared, "key");
  holder.lock();
  std::stop_source stop;
  std::jthread cancelled([&] {
    mcl::Lock lock(shared, "key", {.interval = 1h});
    EXPECT_THROW(lock.lock(stop.get_token()), mcl::Cancelled);
  });
  await_contended(1);
  std::jthread timed([&] {
    mcl::Lock lock(shared, "key", {.interval = 1h});
    EXPECT_TRUE(sim::is_within(sim::time_of([&] { EXPECT_FALSE(lock.try_lock_for(1s)); }), 1s,
                               1s + at_once));
  });
  await_contended(2);
  bool got = false;
  std::jthread last([&] {
    mcl::Lock lock(shared, "key", {.interval = 1h});
    lock.lock();
    got = true;
  });
  await_contended(3);
  timed.join();
  stop.request_stop();
  cancelled.join();
  EXPECT_FALSE(got);
  EXPECT_EQ(holder.release(), mcl::Release::released);
  EXPECT_LE(sim::time_of([&] { last.join(); }), at_once);
  EXPECT_TRUE(got);
}

TEST_P(Queue, KeysDoNotWaitForEachOther) {
  const auto shared = client();
  mcl::Lock holder(shared, "key");
  holder.lock();
  std::jthread waiter([&] { lock_once(mcl::Lock(shared, "key", {.interval = 1h})); });
  await_contended(1);
  EXPECT_TRUE(mcl::Lock(shared, "other").try_lock());
  holder.unlock();
}

// The waiter has another client and other options than the holder. Its own options must count.
TEST_P(Queue, HandsOverBetweenClients) {
  mcl::Lock holder(client(), "key");
  holder.lock();
  std::jthread waiter([&] {
    mcl::Lock lock(client(), "key", {.timeout = 3s, .interval = 1h});
    lock.lock();
    EXPECT_LE(lock.remaining(), 3s);
    EXPECT_TRUE(lock.extend());
    EXPECT_EQ(lock.release(), mcl::Release::released);
  });
  await_contended(1);
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: the waiter's client has another name for the server, so the holder does not see it in its
// local queue. Promise: the waiter gets the lock soon, not after its interval of an hour.
TEST_P(Queue, AnotherServerNameStillGetsTheLock) {
  mcl::Lock holder(client(), "key", {.timeout = 1h});
  holder.lock();
  sim::set_name("locks", {server.ip()});
  std::jthread waiter([&] {
    mcl::Lock lock(mcl::MemcachedClient("locks:" + std::to_string(server.port()), options), "key",
                   {.timeout = 1h, .interval = 1h});
    lock.lock();
  });
  await_contended(1);
  EXPECT_EQ(holder.release(), mcl::Release::released);
  EXPECT_LE(sim::time_of([&] { waiter.join(); }), longest_pause + at_once);
}

// Fault: the holder's lease ends while another thread of its process waits. Promise: that thread
// gets the lock.
TEST_P(Queue, AHolderThatLosesItLeavesItToTheNext) {
  const auto shared = client();
  mcl::Lock holder(shared, "key", {.renew = false});
  holder.lock();
  std::jthread waiter([&] {
    mcl::Lock lock(shared, "key");
    lock.lock();
    EXPECT_FALSE(holder.lease().owns_lock());
  });
  waiter.join();
  EXPECT_TRUE(sim::is_within(sim::now(), 30s, 34s + longest_pause));
  EXPECT_EQ(holder.release(), mcl::Release::lost);
}

// Fault: memcached dies before the holder hands the lock over. Promise: holder and waiter both get
// an error, and neither hangs.
TEST_P(Queue, AFailedHandOverFailsForBoth) {
  const auto shared = client();
  mcl::Lock holder(shared, "key");
  holder.lock();
  std::jthread waiter([&] {
    mcl::Lock lock(shared, "key", {.interval = 1h});
    EXPECT_THROW(lock.lock(), mcl::Unavailable);
  });
  await_contended(1);
  server.stop();
  EXPECT_EQ(holder.release(), mcl::Release::unavailable);
  EXPECT_LE(sim::time_of([&] { waiter.join(); }), at_once);
}

/// Mends the network as soon as it is notified of the failure.
class Mender : public mcl::Observer {
 public:
  explicit Mender(FaultProxy& proxy) : proxy_(proxy) {}
  void on_event(const mcl::Event& event) override {
    if (event.kind == mcl::EventKind::unavailable) proxy_.heal();
  }

 private:
  FaultProxy& proxy_;
};

// Fault: memcached carries out a hand-over, but its answer is lost. Promise: the cleanup afterwards
// does not remove the next holder's entry.
TEST_P(Queue, AHandOverWithoutAnswerTakesNothingFromTheNext) {
  FaultProxy proxy(server.port());
  options.observer = std::make_shared<Mender>(proxy);
  const mcl::MemcachedClient shared(proxy.address(), options);
  mcl::Lock holder(shared, "key");
  holder.lock();
  const std::jthread waiter([&] {
    mcl::Lock lock(shared, "key", {.interval = 1h});
    lock.lock();
    mcl::Lock rival(unobserved_client(), "key");
    for (int i = 0; i < 100; ++i) {
      EXPECT_FALSE(rival.try_lock());
      sim::sleep(i * 1ms);
    }
    EXPECT_EQ(lock.release(), mcl::Release::released);
  });
  sim::sleep(100ms);  // the waiter sleeps now, so the fault does not hit its requests
  proxy.arm({.fault = FaultProxy::Fault::hold_reply});
  EXPECT_EQ(holder.release(), mcl::Release::unavailable);
}

// Fault: the release does not reach the server. Promise: it is repeated as soon as possible, and
// then a waiter of this process gets the lock.
TEST_P(Queue, AReleaseThatDidNotArriveIsMadeUpFor) {
  FaultProxy proxy(server.port());
  options.observer = std::make_shared<Mender>(proxy);
  const mcl::MemcachedClient shared(proxy.address(), options);
  mcl::Lock holder(shared, "key");
  holder.lock();
  std::jthread waiter([&] { lock_once(mcl::Lock(shared, "key", {.interval = 1h})); });
  sim::sleep(100ms);  // the waiter sleeps now, so the fault does not hit its requests
  proxy.arm({.fault = FaultProxy::Fault::hold_request});
  EXPECT_EQ(holder.release(), mcl::Release::unavailable);
  EXPECT_LE(sim::time_of([&] { waiter.join(); }), longest_pause + at_once);
}

// Fault: the record names a holder of this process that has released the lock, as a lost release
// leaves it. Promise: a waiter waits for one lease at most, because no holder will wake it.
TEST_P(Queue, NobodyWaitsLongerThanALeaseForAHolderThatHasGone) {
  mcl::Lock holder(client(), "key");
  holder.lock();
  const std::string record = server.get("memcachedlock:key");
  EXPECT_EQ(holder.release(), mcl::Release::released);
  server.ask("set memcachedlock:key 0 0 " + std::to_string(record.size()) + "\r\n" + record);
  mcl::Lock next(client(), "key", {.interval = 1h});
  EXPECT_LE(sim::time_of([&] { next.lock(); }), 34s + longest_pause);
}

// Promise: threads of one process that pass the lock on to each other give way to another process.
TEST_P(Queue, ACohortGivesWay) {
  mcl::Lock holder(client(), "key");
  holder.lock();
  int taken = 0;
  bool is_done = false;
  const sim::Process crowd([&] {
    const auto shared = unobserved_client();
    std::vector<std::jthread> threads;
    for (int i = 0; i < 4; ++i) {
      threads.emplace_back([&] {
        while (!is_done) {
          mcl::Lock lock(shared, "key");
          lock.lock();
          ++taken;
        }
      });
    }
  });
  sim::sleep(100ms);
  EXPECT_EQ(sim::waiters(server), 1);
  const sim::Process single = enqueue([&](mcl::Lock&) {
    EXPECT_EQ(taken, 1 + 8);  // a grant, and the hand-overs
    is_done = true;
  });
  holder.unlock();
}

TEST_P(Queue, ProcessesComeInTheirOrder) {
  mcl::Lock holder(client(), "key");
  holder.lock();
  int granted = 0;
  std::vector<sim::Process> waiters;
  for (int i = 0; i < 6; ++i)
    waiters.push_back(enqueue([&, i](mcl::Lock&) { EXPECT_EQ(granted++, i); }));
  EXPECT_EQ(holder.release(), mcl::Release::released);
  EXPECT_LE(sim::time_of([&] { waiters.clear(); }), at_once);
  EXPECT_EQ(granted, 6);
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

TEST_P(Queue, AProcessThatIsNewPassesOnHowLongItIsHeld) {
  mcl::Lock holder(client(), "key");
  holder.lock();
  const sim::Process waiter = enqueue([&](mcl::Lock&) {
    EXPECT_NE(server.get("memcachedlock:key").find(" ~"), std::string::npos);
  });
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Promise: waiters that expect a short hold do not poll all the time during a long one.
TEST_P(Queue, LongHoldsCauseFewPolls) {
  mcl::Lock holder(client(), "key", {.renew = false});
  for (int i = 0; i < 20; ++i) {  // so that a short hold is usual
    holder.lock();
    holder.unlock();
  }
  holder.lock();
  const sim::Process waiters[] = {enqueue(), enqueue(), enqueue()};
  // Each pause is longer than the last, until the first waiter polls every 250 ms, and the others
  // every 500 ms. A poll reads two items.
  EXPECT_LE(commands_in(1s), 3 * 60);
  sim::sleep(2s);
  EXPECT_LE(commands_in(10s), 2 * (40 + 20 + 20 + 3));
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Promise: the next waiter polls at least every 250 ms, even with an `interval` of an hour.
TEST_P(Queue, TheNextWaiterPollsFrequently) {
  mcl::Lock holder(client(), "key", {.renew = false});
  holder.lock();
  const sim::Process waiter = enqueue({}, {.interval = 1h});
  for (int i = 0; i < 40; ++i) EXPECT_GT(commands_in(longest_pause + 1ms), 0) << i;
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

TEST_P(Queue, ContendedReleasesAreNotRefused) {
  mcl::Lock holder(client(), "key");
  for (int round = 0; round < 5; ++round) {
    holder.lock();
    const sim::Process next = enqueue();
    // The waiter has postponed the item's expiry, and writes nothing more until the release.
    sim::await([&] { return server.get("memcachedlock:key").find(" *") != std::string::npos; });
    sim::sleep(1ms);  // until its datagram has arrived
    EXPECT_EQ(holder.release(), mcl::Release::released);
    next.join();
    EXPECT_LE(server.counted({"cas_badval"}), 1) << "in round " << round;  // the first release
  }
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

TEST_P(Queue, TryLockNeverEntersIt) {
  mcl::Lock holder(client(), "key");
  holder.lock();
  mcl::Lock other(client(), "key");
  EXPECT_FALSE(other.try_lock());
  EXPECT_FALSE(other.try_lock());
  EXPECT_EQ(sim::waiters(server), 0);
}

TEST_P(Queue, AWaiterThatGivesUpLeavesTheRecordsQueue) {
  mcl::Lock holder(client(), "key");
  holder.lock();
  sim::Process([&] {
    const auto shared = client();
    std::stop_source stop;
    const std::jthread canceller([&] {
      await_waiters(1);
      stop.request_stop();
    });
    EXPECT_THROW(lock_once(mcl::Lock(shared, "key"), stop.get_token()), mcl::Cancelled);
    EXPECT_EQ(sim::waiters(server), 0);
    EXPECT_FALSE(mcl::Lock(shared, "key").try_lock_for(1ms));
    EXPECT_EQ(sim::waiters(server), 0);
  }).join();
  EXPECT_EQ(holder.release(), mcl::Release::released);
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

// Promise: when a waiting thread gives up, the next thread of its process takes over its position.
TEST_P(Queue, AQueueEntryBelongsToTheProcess) {
  mcl::Lock holder(client(), "key");
  holder.lock();
  bool gives_up = false;
  bool has_second = false;
  const sim::Process process([&] {
    const auto shared = client();
    const std::jthread first([&] {
      std::stop_source stop;
      const std::jthread canceller([&] {
        sim::await([&] { return gives_up; });
        stop.request_stop();
      });
      EXPECT_THROW(lock_once(mcl::Lock(shared, "key"), stop.get_token()), mcl::Cancelled);
    });
    await_waiters(1);
    mcl::Lock second(shared, "key");
    second.lock();
    has_second = true;
  });
  await_contended(2);
  const sim::Process behind = enqueue([&](mcl::Lock&) { EXPECT_TRUE(has_second); });
  gives_up = true;
  sim::sleep(at_once);
  EXPECT_EQ(sim::waiters(server), 2);
  EXPECT_EQ(holder.release(), mcl::Release::released);
  behind.join();
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

// Fault: a waiter is killed in the queue. Promise: the next waiter gets the lock after the grace.
TEST_P(Queue, AWaiterThatDiedIsPassedOver) {
  mcl::Lock holder(client(), "key");
  holder.lock();
  const sim::Process dead = enqueue();
  const sim::Process next = enqueue();
  dead.kill();
  EXPECT_EQ(holder.release(), mcl::Release::released);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { next.join(); }), 2s, 2'600ms));
}

// Fault: a waiter is stopped when it is granted the lock. Promise: the next waiter gets it after
// the grace. The stopped one queues again when it goes on.
TEST_P(Queue, AWaiterThatSleptThroughItsGrantQueuesAgain) {
  mcl::Lock holder(client(), "key");
  holder.lock();
  int granted = 0;
  const sim::Process sleepy = enqueue([&](mcl::Lock&) { EXPECT_EQ(++granted, 2); });
  const sim::Process next = enqueue([&](mcl::Lock&) { EXPECT_EQ(++granted, 1); });
  sleepy.pause();
  EXPECT_EQ(holder.release(), mcl::Release::released);
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { next.join(); }), 2s, 2'600ms));
  sleepy.resume();
  EXPECT_LE(sim::time_of([&] { sleepy.join(); }), at_once);
}

// Fault: the holder is killed while others queue. Promise: the waiters get the lock in their order,
// but not before its lease has ended.
TEST_P(Queue, AHolderThatDiedIsRemovedAndTheQueueStays) {
  sim::Process([&] {
    mcl::Lock lock(unobserved_client(), "key");
    lock.lock();
    sim::this_process::kill();
  }).join();
  int granted = 0;
  std::vector<sim::Process> waiters;
  for (int i = 0; i < 3; ++i) {
    waiters.push_back(enqueue([&, i](mcl::Lock&) {
      EXPECT_TRUE(sim::is_within(sim::now(), 30s, 34s + longest_pause));
      EXPECT_EQ(granted++, i);
    }));
  }
}

// Promise: the holder can renew although each client that joins the queue changes the item's CAS
// id.
TEST_P(Queue, AHolderRenewsAndExtendsWhileOthersQueue) {
  mcl::Lock holder(client(), "key", {.renew = true});
  holder.lock();
  std::vector<sim::Process> waiters;
  for (int i = 0; i < 3; ++i) {
    waiters.push_back(enqueue());
    EXPECT_TRUE(holder.extend());
  }
  sim::sleep(41s);
  EXPECT_EQ(recorder->count(mcl::EventKind::extended), 3 + 4);  // a renewal every 10 s
  EXPECT_TRUE(holder.owns_lock());
  EXPECT_EQ(sim::waiters(server), 3);
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: the server restarts, or is flushed, with lock and queue. Promise: every waiter gets the
// lock, and fencing tokens rise.
TEST_P(Queue, WaitersQueueAgainAfterARestart) {
  const mcl::LockOptions unguarded{.restart_guard = mcl::RestartGuard::off};
  for (const bool flush : {false, true}) {
    mcl::Lock holder(client(), "key", unguarded);
    holder.lock();
    const auto token = holder.fencing_token();
    std::vector<sim::Process> waiters;
    for (int i = 0; i < 3; ++i) {
      waiters.push_back(
          enqueue([&](mcl::Lock& lock) { EXPECT_LT(token, lock.fencing_token()); }, unguarded));
    }
    sim::sleep(sim::between(10ms, 2s));
    if (flush) {
      server.ask("flush_all");
    } else {
      server.restart();
    }
    EXPECT_LE(sim::time_of([&] { waiters.clear(); }), 2 * longest_pause + at_once);
    EXPECT_EQ(holder.release(), mcl::Release::lost);
  }
}

// Promise: a waiter for which the queue has no room polls, and gets the lock too.
TEST_P(Queue, AFullRecordIsNoObstacle) {
  // The queue is filled by hand, because 200 waiters that read long records would be slow.
  mcl::Lock holder(client(), "key");
  holder.lock();
  const auto append = [&](const std::string& words) {
    server.ask("append memcachedlock:key 0 0 " + std::to_string(words.size()) + "\r\n" + words);
  };
  std::string joins;
  std::string leaves;
  for (int i = 0; i < 198; ++i) {
    joins += " ?w." + std::to_string(i) + ":x:30000:0:0:1:-:-@elsewhere:1:1";
    leaves += " -w." + std::to_string(i);
  }
  append(joins);
  int granted = 0;
  std::vector<sim::Process> waiters;
  for (int i = 0; i < 5; ++i) {
    waiters.emplace_back([&] {
      mcl::Lock lock(client(), "key");
      lock.lock();
      ++granted;
      EXPECT_EQ(lock.release(), mcl::Release::released);
    });
    sim::sleep(at_once);
  }
  EXPECT_EQ(recorder->count(mcl::EventKind::contended), 5);
  EXPECT_EQ(sim::waiters(server), 200);
  append(leaves);
  EXPECT_EQ(holder.release(), mcl::Release::released);
  EXPECT_LE(sim::time_of([&] { waiters.clear(); }), 1s);
  EXPECT_EQ(granted, 5);
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

// Promise: a waiter outside a full queue polls about as rarely as those inside, even while the
// queue advances.
TEST_P(Queue, AWaiterOutsideAFullQueuePollsRarely) {
  mcl::Lock holder(client(), "key", {.timeout = 6s, .renew = true});
  holder.lock();
  const auto append = [&](const std::string& ops) {
    server.ask("append memcachedlock:key 0 0 " + std::to_string(ops.size()) + "\r\n" + ops);
  };
  const auto join = [&](int number) {
    append(" ?w." + std::to_string(number) + ":x:30000:0:0:1:-:-@elsewhere:1:1");
  };
  for (int number = 0; number < 200; ++number) join(number);
  const sim::Process waiter([&] { lock_once(mcl::Lock(client(), "key")); });
  sim::sleep(5s);
  int reads = 0;
  server.after_command = [&](std::string_view command, std::string_view key) {
    if (command.starts_with("get") && key == "memcachedlock:key") ++reads;
  };
  sim::sleep(5s);
  EXPECT_GE(reads, 10);
  EXPECT_LE(reads, 20);

  reads = 0;
  for (int number = 0; number < 10; ++number, sim::sleep(200ms)) {
    append(" -w." + std::to_string(number));
    join(200 + number);
  }
  EXPECT_LE(reads, 8);
  server.after_command = nullptr;
  waiter.kill();
}

TEST_P(Queue, AHolderLeavesItsVacancyToAWaiterOutsideAFullQueue) {
  for (const int queued : {199, 200}) {
    const std::string key = std::to_string(queued);
    mcl::Lock holder(client(), key);
    holder.lock();
    std::string joins;
    for (int number = 0; number < queued; ++number)
      joins += " ?w." + std::to_string(number) + ":x:30000:0:0:1:-:-@elsewhere:1:1";
    server.ask(fmt::format("append memcachedlock:{} 0 0 {}\r\n{}", key, joins.size(), joins));
    const sim::Process outsider([&] {
      if (queued == 200) lock_once(mcl::Lock(client(), key, {.note = "outsider"}));
    });
    sim::sleep(2s);

    EXPECT_EQ(holder.release(), mcl::Release::released);
    const std::jthread rejoining([&] { EXPECT_FALSE(holder.try_lock_for(1s)); });
    sim::sleep(queued == 200 ? 600ms : 10ms);
    EXPECT_EQ(sim::waiters(server, key), queued);
    EXPECT_EQ(server.get("memcachedlock:" + key).find("outsider") != std::string::npos,
              queued == 200);
    outsider.kill();
  }
}

// Promise: another member of a named owner can join the holder although a client waits. Both have
// the same fencing token.
TEST_P(Queue, ANamedOwnerIsJoinedPastTheQueue) {
  const mcl::LockOptions named{.owner = mcl::OwnerId::named("request 7")};
  mcl::RLock here(client(), "key", named);
  here.lock();
  const sim::Process waiter = enqueue();
  const auto token = here.fencing_token();
  sim::Process([&] {
    mcl::RLock there(client(), "key", named);
    EXPECT_TRUE(there.try_lock());
    EXPECT_EQ(there.fencing_token(), token);
    EXPECT_EQ(there.release(), mcl::Release::released);
  }).join();
  EXPECT_EQ(sim::waiters(server), 1);
  EXPECT_TRUE(here.extend());
  EXPECT_EQ(here.release(), mcl::Release::released);
  EXPECT_LE(sim::time_of([&] { waiter.join(); }), at_once);
}

// Promise: members of a named owner hold the lock together, also when they come from the queue.
// None of them removes another's entry, and no other owner holds the lock meanwhile.
TEST_P(Queue, MembersOfAnOwnerHoldTogetherAfterWaiting) {
  const mcl::LockOptions named{.owner = mcl::OwnerId::named("request 7")};
  int members = 0;
  int others = 0;
  std::vector<sim::Process> processes;
  for (const bool is_member : {true, true, true, false, false}) {
    processes.emplace_back([&, is_member] {
      const auto own = unobserved_client();
      int& inside = is_member ? members : others;
      for (int round = 0; round < 20; ++round) {
        mcl::RLock lock(own, "key", is_member ? named : mcl::LockOptions{});
        lock.lock();
        EXPECT_EQ(others, 0);
        EXPECT_TRUE(is_member || members == 0);
        ++inside;
        sim::sleep(sim::between(1us, 2ms));
        --inside;
        EXPECT_EQ(lock.release(), mcl::Release::released);
      }
    });
  }
}

TEST_P(Queue, AZLockEntersItToo) {
  struct Conflict {};
  mcl::Lock holder(client(), "key");
  holder.lock();
  const sim::Process waiter([&] {
    mcl::ZLock<Conflict> lock(client(), "key");
    lock.lock();
    EXPECT_EQ(lock.release(), mcl::Release::released);
  });
  await_waiters(1);
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: a member of a named owner releases the lock while a member in another process still holds
// it. Promise: a waiting thread does not get the lock before that member has released it.
TEST_P(Queue, AMemberHandsNothingOver) {
  const mcl::LockOptions named{.owner = mcl::OwnerId::named("request 7")};
  const auto shared = client();
  mcl::RLock here(shared, "key", named);
  here.lock();
  const sim::Process there([&] {
    mcl::RLock lock(client(), "key", named);
    lock.lock();
    sim::sleep(10s);
    EXPECT_EQ(lock.release(), mcl::Release::released);
  });
  sim::sleep(1s);
  const std::jthread waiter([&] {
    mcl::Lock lock(shared, "key");
    lock.lock();
    EXPECT_TRUE(sim::is_within(sim::now(), 10s, 10s + longest_pause));
  });
  await_contended(1);
  EXPECT_EQ(here.release(), mcl::Release::released);
  EXPECT_FALSE(mcl::Lock(shared, "key").try_lock());
}

INSTANTIATE_TEST_SUITE_P(, Queue, testing::Values(mcl::Protocol::text, mcl::Protocol::binary),
                         [](const auto& setting) {
                           return setting.param == mcl::Protocol::text ? "Text" : "Binary";
                         });

/// Calls with `max_pending`, which may pass their entry to the next thread without a round trip.
class EntryReuse : public testing::Test {
 protected:
  struct Conflict {};
  static constexpr auto lease = 500ms;

  /// The first contact with the server would change the order of the threads.
  EntryReuse() {
    mcl::with_lock(client, "first", [] {})();
  }

  /// Starts a thread, and returns when it holds the key or waits for it.
  void start(const std::function<void()>& call) {
    threads.emplace_back(call);
    sim::sleep(2ms);
  }
  void start_write(const std::function<void()>& work) {
    start(mcl::with_zlock<Conflict>(client, "key", work, {.timeout = lease, .max_pending = 100}));
  }
  /// Holds the key until the test has queued its other threads.
  void start_holder() {
    start(mcl::with_lock(client, "key", [] { sim::sleep(150ms); }));
  }
  [[nodiscard]] sim::Process start_rival(const std::function<void()>& work) const {
    return sim::Process(
        [this, work] { mcl::with_lock(mcl::MemcachedClient(server.address()), "key", work)(); });
  }

  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
  std::vector<std::jthread> threads;
};

TEST_F(EntryReuse, DoesNotShortenAVisibleLease) {
  start_holder();
  start_write([] { sim::sleep(30ms); });
  start([&] {
    mcl::ZLock<Conflict> lock(client, "key", {.timeout = lease, .max_pending = 100});
    lock.lock();
    EXPECT_TRUE(sim::is_within(lock.remaining(), lease - at_once, lease));
  });
  threads.clear();
}

// Fault: a slow response uses up most of a lease, and the process stalls during the next call.
// Promise: that call starts with at least half of its lease, so it keeps the key in a shorter
// stall.
TEST_F(EntryReuse, LeavesTheNextCallTimeToRenew) {
  bool is_delayed = false;
  bool is_done = false;
  start_holder();
  start(mcl::with_lock(client, "key", [&] {
    server.delay_after("gets", 400ms);  // the hand-over to the next thread
    is_delayed = true;
  }));
  start_write([] {});
  start_write([&] {
    sim::this_process::pause(lease / 2 - at_once);
    is_done = true;
  });
  sim::await([&] { return is_delayed; });
  sim::sleep(at_once);
  start_rival([&] { EXPECT_TRUE(is_done); }).join();
  threads.clear();
}

// An inner RLock prevents reuse, so each call gets the lock by a hand-over that reads the record.
TEST_F(EntryReuse, StartsNoNewCohortWhileAnotherProcessWaits) {
  int calls = 0;
  const auto work = [&] {
    ++calls;
    sim::sleep(2ms);
  };
  start_holder();
  for (int left = 30; left > 0; --left) start_write(mcl::with_rlock(client, "key", work, lease));
  sim::await([&] { return calls > 0; });

  int calls_before = 0;
  const sim::Process rival = start_rival([&] { EXPECT_LE(calls - calls_before, 1 + 8); });
  sim::await([&] { return sim::waiters(server) == 1; });
  calls_before = calls;
  rival.join();
  threads.clear();
}

}  // namespace
}  // namespace queue_test
