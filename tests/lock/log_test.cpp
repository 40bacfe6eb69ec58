// The log in a lock's record: what waiters write to keep their position, and which entries they
// remove. Some tests write the words of other clients by hand.
#include <gtest/gtest.h>

#include <atomic>
#include <functional>
#include <memory>
#include <mutex>
#include <optional>
#include <regex>
#include <string>
#include <thread>

#include "memcachedlock/memcachedlock.hpp"
#include "support/between_processes.hpp"
#include "support/child.hpp"
#include "support/fault_proxy.hpp"
#include "support/hand_written.hpp"
#include "support/local_server.hpp"
#include "support/lock_once.hpp"
#include "support/patient_client.hpp"
#include "support/queued.hpp"
#include "support/recorder.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace log_test {
namespace {

class Log : public HandWritten {
 protected:
  [[nodiscard]] std::string token_of(const mcl::Lock& lock) const {
    EXPECT_TRUE(lock.owns_lock());
    return mcl::inspect(client, "key")->holders.at(0).token;
  }
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client = patient_client(server.address(), {.observer = recorder});
  const mcl::MemcachedClient other = patient_client(server.address());
};

// Promise: the record counts releases while others wait, so that `top` can show how fast the lock
// changes hands. What waiters write does not count.
TEST_F(Log, CountsReleases) {
  const auto counted = [&] { return mcl::inspect(client, "key")->releases; };
  mcl::RLock first = stranger(client, 1h);
  first.lock();
  append(" ?" + entry("other.1", time_in(3'600)));
  EXPECT_FALSE(stranger(other, 1h).try_lock_for(50ms));
  EXPECT_EQ(counted(), 0U);
  EXPECT_EQ(first.release(), mcl::Release::released);
  EXPECT_EQ(counted(), 1U);
  std::jthread next([&] {
    mcl::RLock second = stranger(other, 1h);
    second.lock();
    EXPECT_TRUE(second.extend());
    append(" ?" + entry("other.2", time_in(3'600)));
    EXPECT_EQ(second.release(), mcl::Release::released);
  });
  EXPECT_TRUE(eventually([&] { return queued(server) == 1; }));
  append(" -other.1");
  next.join();
  EXPECT_EQ(counted(), 2U);
}

// Promise: a waiter joins the queue even if its limit is shorter than the queue will take. Only a
// wait of a few milliseconds does not, because joining would cost the others more than it gains.
TEST_F(Log, ShortWaitsJoinTheQueue) {
  const auto hour = time_in(3'600);
  std::string text = "mcl2 " + hour + " +" + entry("holder", hour);
  for (const char* waiter : {"w1", "w2", "w3"}) text += " *" + entry(waiter, hour);
  put(text + " ~60000000:100:5");  // the usual hold is a minute
  // This wait is in a child, because a process remembers what it has read.
  EXPECT_TRUE(ended_well(in_child([&] { return !stranger(client, 30s).try_lock_for(2ms); })));
  EXPECT_EQ(record().find(" ?"), std::string::npos) << record();
  std::jthread waiter([&] { EXPECT_TRUE(stranger(client, 30s).try_lock_for(1min)); });
  EXPECT_TRUE(eventually([&] { return record().find(" ?") != std::string::npos; })) << record();
  put("mcl2 0");
}

// Promise: a waiter postpones the item's expiry. The holder made the item for its own lease, and
// without the item the queue would be gone.
TEST_F(Log, AWaiterPutsTheExpiryOff) {
  mcl::Lock holder(other, "key", {.timeout = 5s});
  holder.lock();
  const long before = number("^mcl2 ([0-9]+) ");
  std::jthread waiter([&] { lock_once(stranger(client, 1h)); });
  EXPECT_TRUE(eventually([&] { return number("^mcl2 ([0-9]+) ") > before + 3'600; }));
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Promise: a waiter renews its entry in time, so that others do not remove it as expired.
TEST_F(Log, AWaiterIsNotTakenForDead) {
  mcl::Lock holder(other, "key", {.timeout = 1h});
  holder.lock();
  std::jthread waiter([&] { lock_once(stranger(client, 1s)); });
  EXPECT_TRUE(eventually([&] { return queued(server) == 1; }));
  std::jthread behind([&] { lock_once(stranger(other, 1s)); });
  // The first waiter has renewed its entry three times, and was not removed.
  const std::string token = mcl::inspect(client, "key")->waiters.at(0).token;
  const auto renewed = [&] {
    const std::string text = record();
    if (text.find(token + ":x:1000:") == std::string::npos) return 99;  // it queued again
    int words = 0;
    for (auto at = text.find("=" + token); at != std::string::npos;
         at = text.find("=" + token, at + 1)) {
      ++words;
    }
    return words + static_cast<int>(number(token + ":x:1000:[0-9]+:([0-9]+):"));
  };
  EXPECT_TRUE(eventually([&] { return renewed() >= 3; }));
  EXPECT_LT(renewed(), 99);
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: a waiter has died, and no other client writes. Promise: the holder keeps the log short,
// although each of its requests appends a word.
TEST_F(Log, AHolderKeepsTheLogShort) {
  struct Conflict {};
  mcl::ZLockOptions options;
  options.timeout = options.reservation = 1h;
  mcl::ZLock<Conflict> holder(client, "key", options);
  holder.lock();
  append(" ?" + entry("dead.1", time_in(3'600)));
  std::size_t most = 0;
  for (int i = 0; i < 300; ++i) {
    EXPECT_TRUE(holder.extend());
    holder.reserve();
    EXPECT_TRUE(holder.try_lock());
    most = std::max(most, record().size());
  }
  EXPECT_LT(most, 5'000U);
  append(" -dead.1");
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: the waiters of a whole host have died. Promise: clients remove all of them at once, and do
// not fill the log with their removals.
TEST_F(Log, ManyDeadWaitersAreRemovedAtOnce) {
  std::string text = "mcl2 " + time_in(7'200) + " +" + entry("held.1", time_in(3'600));
  for (int i = 0; i < 150; ++i) text += " *" + entry("dead." + std::to_string(i), time_in(-5));
  put(text);
  std::vector<std::jthread> lookers;
  for (int i = 0; i < 8; ++i) {
    lookers.emplace_back([&] {
      while (queued(server) > 0) {
        EXPECT_FALSE(stranger(client, 1h).try_lock());
        EXPECT_LT(record().size(), text.size() + 5'000);
      }
    });
  }
  lookers.clear();
  EXPECT_EQ(queued(server), 0);
}

// Fault: many waiting processes have died. Promise: together they cost one grace, not one grace
// each. A waiter that renews its entry keeps its position.
TEST_F(Log, DeadWaitersCostOneGraceTogether) {
  constexpr int waiters = 40;
  std::string text = "mcl2 " + time_in(7'200);
  for (int i = 0; i < waiters; ++i) {
    text += " *" + entry("dead" + std::to_string(i) + ".1", time_in(3'600), "3600000");
    if (i == waiters / 2) text += " *" + entry("alive.1", time_in(3'600));
  }
  put(text);
  std::jthread alive([&](const std::stop_token& stop) {
    while (!stop.stop_requested()) {
      append(" =alive.1:" + time_in(3'600));
      std::this_thread::sleep_for(100ms);
    }
  });
  const auto began = std::chrono::steady_clock::now();
  mcl::RLock lock = stranger(client, 1h);
  std::jthread waiter([&] { lock.lock(); });
  EXPECT_TRUE(eventually([&] { return record().find("dead") == std::string::npos; }));
  EXPECT_LT(std::chrono::steady_clock::now() - began, waiters * 2s / 2);  // the grace is 2 s
  EXPECT_EQ(mcl::inspect(client, "key")->holders.at(0).token, "alive.1");
  alive = {};
  append(" -alive.1");
}

/// A record that fills its item, so that memcached refuses any further word.
class FullItem : public HandWritten {
 protected:
  /// Stores `text`, filled up until there is no room for another word.
  void fill(std::string text) const {
    for (std::size_t length = 100'000; length > 0; length /= 10) {
      const std::string word = " -" + std::string(length, 'x');
      do {
        text += word;
        (void)server.ask("delete memcachedlock:key");
        put(text);
      } while (record() == text);
      text.resize(text.size() - word.size());
    }
    put(text);
    ASSERT_EQ(record(), text);
  }
  const mcl::MemcachedClient client = patient_client(server.address());
};

// Fault: a holder has died, and its item is full. Promise: its entry is removed all the same.
TEST_F(FullItem, ExpiredEntriesAreRemoved) {
  fill("mcl2 0 +" + entry("dead.1", time_in(1)));
  lock_once(mcl::Lock(client, "other"));  // the first contact takes more requests
  const long before = server.counted({"cmd_get"});
  mcl::Lock lock(client, "key", {.interval = 1min});  // so that it seldom polls
  lock.lock();
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_LT(server.counted({"cmd_get"}) - before, 100);
}

// Fault: the record of a named owner is full, so another member can't join. Promise: that member
// waits, and reports no error.
TEST_F(FullItem, ANamedOwnerWaits) {
  fill("mcl2 0 +other.1:x:1000:" + time_in(3'600) + ":0:1:-:n:o@elsewhere:1:1");
  lock_once(mcl::Lock(client, "other"));  // the first contact takes more requests
  const long before = server.counted({"cmd_get"});
  mcl::RLock lock(client, "key", {.owner = mcl::OwnerId::named("o")});
  EXPECT_FALSE(lock.try_lock());
  EXPECT_LT(server.counted({"cmd_get"}) - before, 20);
  std::jthread waiter([&] { lock.lock(); });
  put("mcl2 0");
  waiter.join();
  EXPECT_TRUE(lock.owns_lock());
}

// Fault: a waiter has died. Promise: the waiters behind it remove its entry as soon as it has
// expired.
TEST_F(Log, ADeadWaiterIsRemovedOnceItHasExpired) {
  mcl::Lock holder(other, "key", {.timeout = 1h});
  holder.lock();
  append(" ?" + entry("dead.1", time_in(2)) + " ?" + entry("alive.1", time_in(3'600)));
  std::jthread waiter([&] { EXPECT_TRUE(stranger(client, 30s).try_lock_for(60s)); });
  EXPECT_TRUE(
      eventually([&] { return mcl::inspect(client, "key")->waiters.at(0).token == "alive.1"; }));
  append(" -alive.1");
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: a waiter has died before it is granted the lock, so it never confirms. Promise: its entry
// is removed after the grace. try_lock() does that too, each time with another lock object.
TEST_F(Log, AHolderThatNeverConfirmedIsRemoved) {
  for (const bool waits : {true, false}) {
    const std::string dead = waits ? "dead.1" : "dead.2";
    put("mcl2 0 *" + entry(dead, time_in(3'600), "300"));
    const auto began = std::chrono::steady_clock::now();
    if (waits) {
      EXPECT_TRUE(mcl::Lock(client, "key").try_lock_for(60s));
    } else {
      EXPECT_TRUE(eventually([&] { return mcl::Lock(client, "key").try_lock(); }));
    }
    EXPECT_GE(std::chrono::steady_clock::now() - began, 300ms);
  }
}

// Fault: a renewal arrives behind a later one. Promise: it does not shorten the lease.
TEST_F(Log, ALateRenewalShortensNoLease) {
  mcl::Lock holder(other, "key", {.timeout = 1h});
  holder.lock();
  EXPECT_TRUE(holder.extend());
  append(" =" + token_of(holder) + ":" + time_in(-5));
  for (int i = 0; i < 100; ++i) EXPECT_FALSE(mcl::Lock(client, "key").try_lock());
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: a removal arrives after the entry was renewed. Promise: it has no effect.
TEST_F(Log, ALateRemovalRemovesNoOtherEntry) {
  mcl::Lock holder(other, "key");
  holder.lock();
  const std::string token = token_of(holder);
  EXPECT_TRUE(holder.extend());
  append(" !" + token + ":0");
  EXPECT_TRUE(holder.extend());
  append(" !" + token + ":1");
  EXPECT_TRUE(holder.extend());
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Promise: a holder whose entry was removed learns that at its next request. It leaves the next
// holder's lock alone.
TEST_F(Log, AHolderThatWasRemovedLearnsIt) {
  mcl::Lock holder(other, "key");
  holder.lock();
  append(" !" + token_of(holder) + ":0");
  mcl::Lock next(client, "key");
  EXPECT_TRUE(next.try_lock());
  EXPECT_FALSE(holder.extend());
  EXPECT_EQ(holder.release(), mcl::Release::lost);
  EXPECT_TRUE(next.extend());
  EXPECT_EQ(next.release(), mcl::Release::released);
  EXPECT_EQ(record(), "");
}

// Promise: the fencing token rises from thread to thread. That holds even if the next thread takes
// over an entry that was renewed and has the former token.
TEST_F(Log, TokensRiseThoughAnEntryIsTakenOver) {
  for (const bool renews : {false, true}) {
    mcl::Lock holder(client, "key", {.timeout = 1h});
    holder.lock();
    if (renews) {
      EXPECT_TRUE(holder.extend());
    }
    const auto token = holder.fencing_token();
    append(" ?" + entry("other.1", time_in(3'600)));
    EXPECT_TRUE(holder.extend());  // reads that a client waits
    std::jthread next([&] {
      mcl::Lock lock(client, "key", {.timeout = 1h});
      lock.lock();
      EXPECT_LT(token, lock.fencing_token());
      const auto shown = mcl::inspect(client, "key")->token;
      EXPECT_TRUE(!shown || shown == lock.fencing_token());
      EXPECT_TRUE(lock.extend());
      append(" -other.1");
      EXPECT_EQ(lock.release(), mcl::Release::released);
    });
    EXPECT_TRUE(
        eventually([&] { return recorder->count(mcl::EventKind::contended) == 1 + renews; }));
    EXPECT_EQ(holder.release(), mcl::Release::released);
  }
}

// Promise: a named owner's entry is not handed over, because other members of the owner hold by it.
TEST_F(Log, ANamedOwnersEntryIsNotHandedOver) {
  mcl::RLock holder(client, "key", {.timeout = 1h, .owner = mcl::OwnerId::named("o")});
  holder.lock();
  append(" ?" + entry("other.1", time_in(3'600)));
  EXPECT_TRUE(holder.extend());  // reads that a client waits
  std::jthread next([&] { lock_once(mcl::Lock(client, "key", {.timeout = 1h})); });
  EXPECT_TRUE(eventually([&] { return recorder->count(mcl::EventKind::contended) == 1; }));
  EXPECT_EQ(holder.release(), mcl::Release::released);
  EXPECT_EQ(mcl::inspect(client, "key")->holders.at(0).token, "other.1");
  append(" -other.1");
}

// Promise: break_lock() does not remove a holder to which the lock was handed over after inspect().
TEST_F(Log, BreakLockSparesTheNextHolder) {
  mcl::Lock holder(client, "key", {.timeout = 1h});
  holder.lock();
  append(" ?" + entry("other.1", time_in(3'600)));
  EXPECT_TRUE(holder.extend());
  const auto seen = mcl::inspect(client, "key");
  std::jthread next([&] {
    mcl::Lock lock(client, "key", {.timeout = 1h});
    lock.lock();
    EXPECT_EQ(mcl::break_lock(client, *seen), mcl::Broken::changed);
    append(" -other.1");
    EXPECT_EQ(lock.release(), mcl::Release::released);
  });
  EXPECT_TRUE(eventually([&] { return recorder->count(mcl::EventKind::contended) == 1; }));
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: an acquire needs two requests, and its entry is removed between them. Promise: it goes on
// with a new acquisition id, because another removal of the old one may still arrive.
TEST_F(Log, ARemovedAcquisitionIdIsNotReused) {
  std::mutex mutex;  // the proxy has a thread for each connection
  std::string taken_out;
  std::atomic<bool> has_struck{false};
  FaultProxy proxy(server.port());
  proxy.follow([&](std::string& request) -> std::string {
    const std::lock_guard guard(mutex);
    if (has_struck || request.find("append ") == std::string::npos)
      return {};  // the second
                  // request
    taken_out = part("[+?]([^:]+):x");
    if (taken_out.empty()) return {};
    append(" !" + taken_out + ":0 ?" + entry("other.1", "0"));
    has_struck = true;
    return {};
  });
  const auto behind = patient_client(proxy.address());
  mcl::RLock lock(behind, "key", {.owner = mcl::OwnerId::named("o")});
  std::jthread leaves([&] {
    EXPECT_TRUE(eventually([&] { return has_struck.load(); }));
    append(" -other.1");
  });
  EXPECT_TRUE(lock.try_lock_for(60s));
  EXPECT_NE(mcl::inspect(behind, "key")->holders.at(0).token, taken_out);
}

// Fault: many waiters have died. Promise: a single try_lock() removes all whose entries have
// expired, and acquires the lock.
TEST_F(Log, DeadWaitersCostNothing) {
  std::string words;
  for (int i = 0; i < 20; ++i) words += " *" + entry("dead." + std::to_string(i), time_in(-20));
  put("mcl2 0" + words);
  const auto began = std::chrono::steady_clock::now();
  EXPECT_TRUE(mcl::Lock(client, "key").try_lock());
  EXPECT_LT(std::chrono::steady_clock::now() - began, 10s);
}

// Promise: inspect() shows the fencing token that the holder has, or none.
TEST_F(Log, AnotherTokenIsNotShown) {
  mcl::Lock holder(other, "key", {.timeout = 1h});
  holder.lock();
  const auto token = holder.fencing_token();
  EXPECT_EQ(mcl::inspect(client, "key")->token, token);
  {
    std::jthread waiter([&] { EXPECT_FALSE(stranger(client, 30s).try_lock_for(100ms)); });
  }
  std::string words;
  for (int i = 0; i < 60; ++i) words += " -nobody.1";
  append(words);
  EXPECT_TRUE(eventually([&] {  // a client that comes rewrites it
    EXPECT_FALSE(stranger(client, 30s).try_lock_for(100ms));
    return record().find("nobody") == std::string::npos;
  }));
  const auto shown = mcl::inspect(client, "key")->token;
  EXPECT_TRUE(!shown || shown == token);
}

// Fault: the last holder died after it had left the record, before it removed the item. Promise:
// the lock is free.
TEST_F(Log, ARecordWithoutEntriesIsFree) {
  put("mcl2 0 ?" + entry("a.1", "0") + " -a.1");
  EXPECT_FALSE(mcl::inspect(client, "key"));
  mcl::Lock lock(client, "key");
  EXPECT_TRUE(lock.try_lock());
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_EQ(record(), "");
}

// Promise: a waiter shortens a record that has become long.
TEST_F(Log, ALongRecordIsWrittenAnew) {
  mcl::Lock holder(other, "key");
  holder.lock();
  std::string words;
  for (int i = 0; i < 200; ++i) words += " -nobody." + std::to_string(i);
  append(words);
  std::jthread waiter([&] { lock_once(stranger(client, 30s)); });
  EXPECT_TRUE(eventually([&] { return record().find(" -nobody.") == std::string::npos; }));
  EXPECT_EQ(queued(server), 1);
  EXPECT_EQ(holder.release(), mcl::Release::released);
  waiter.join();
  EXPECT_TRUE(server.has_lost("memcachedlock:key"));
}

// Fault: the item is full. Promise: a release removes its entry all the same.
TEST_F(Log, AnItemThatCannotGrowIsLeft) {
  mcl::Lock holder(other, "key");
  holder.lock();
  int number = 0;
  const auto grow = [&](std::size_t length) {
    const std::string word =
        " ?" + entry("w" + std::to_string(++number) + "." + std::string(length, '1'), "0");
    return server.ask("append memcachedlock:key 0 0 " + std::to_string(word.size()) + "\r\n" +
                      word + "\r\n") == "STORED\r\n";
  };
  for (std::size_t length = 1U << 18U; length > 0; length /= 2) {
    while (grow(length)) {
    }
  }
  EXPECT_EQ(holder.release(), mcl::Release::released);
  const auto status = mcl::inspect(client, "key");
  ASSERT_TRUE(status);
  EXPECT_TRUE(status->holders.at(0).token.starts_with("w1."));
}

TEST_F(Log, ARecordOfAnotherVersionIsAnError) {
  put("mcl1 held 30000 0123456789abcde 0 - 1795723986/t.1@host:2:3");
  try {
    (void)mcl::Lock(client, "key").try_lock();
    FAIL();
  } catch (const mcl::ServerError& error) {
    EXPECT_NE(std::string(error.what()).find("another version"), std::string::npos) << error.what();
  }
  EXPECT_THROW((void)mcl::inspect(client, "key"), mcl::ServerError);
}

// Fault: another program, or another version of this library, has stored a value at a key that this
// process has locked before. Promise: nothing is appended to that value.
TEST_F(Log, NothingIsAppendedToOtherProgramsItems) {
  mcl::Lock reader(client, "key");
  {
    mcl::Lock beside(other, "key");
    beside.lock_shared();
    reader.lock_shared();
    EXPECT_EQ(reader.release(), mcl::Release::released);
  }
  const std::string value = "mcl9 another version";
  put(value);
  std::this_thread::sleep_for(1100ms);  // a process relies on what it read for a second
  EXPECT_THROW(reader.lock_shared(), mcl::ServerError);
  EXPECT_THROW((void)reader.try_lock_shared(), mcl::ServerError);
  EXPECT_EQ(record(), value);
}

// Fault: the same, within the second in which the process still expects a lock's record. Promise: a
// word that it appends is removed again, and the item keeps its flags and its expiry.
TEST_F(Log, OtherProgramsItemsKeepTheirValue) {
  const std::string value = "mcl1 held 30000 0123456789abcde 0 - 1795723986/t.1@host:2:3";
  /// Runs `before`, lets another program store its value, and checks that `act` leaves that as it
  /// is.
  const auto keeps_its_value = [&](const char* act_name, const auto& before, const auto& act) {
    (void)server.ask("delete memcachedlock:key\r\n");
    before();
    (void)server.ask("set memcachedlock:key 7 999 " + std::to_string(value.size()) + "\r\n" +
                     value + "\r\n");
    act();
    EXPECT_EQ(record(), value) << act_name;
    const std::string state = server.ask("mg memcachedlock:key f t\r\n");
    EXPECT_TRUE(state.starts_with("HD f7 t9")) << act_name << ": " << state;
  };
  std::optional<mcl::Lock> lock;
  const auto hold_before_others = [&] {
    lock.emplace(client, "key");
    lock->lock();
    append(" ?" + entry("waiter", time_in(3'600)));
    EXPECT_TRUE(lock->extend());
  };
  keeps_its_value(
      "acquire",
      [&] {
        lock.emplace(client, "key");
        put("mcl2 " + time_in(3'600) + " +" + entry("holder", time_in(3'600)));
        EXPECT_FALSE(lock->try_lock_for(20ms));
      },
      [&] { EXPECT_THROW((void)lock->try_lock_for(20ms), mcl::ServerError); });
  keeps_its_value(
      "acquire beside others",
      [&] {
        lock.emplace(client, "key");
        mcl::Lock beside(other, "key");
        beside.lock_shared();
        lock->lock_shared();
        EXPECT_EQ(lock->release(), mcl::Release::released);
      },
      [&] { EXPECT_THROW(lock->lock_shared(), mcl::ServerError); });
  keeps_its_value("extend", hold_before_others, [&] { EXPECT_FALSE(lock->extend()); });
  keeps_its_value("release", hold_before_others, [&] { (void)lock->release(); });
  std::jthread next;
  keeps_its_value(
      "hand-over",
      [&] {
        hold_before_others();
        const int before = recorder->count(mcl::EventKind::contended);
        next = std::jthread(
            [&] { EXPECT_THROW(lock_once(mcl::Lock(client, "key")), mcl::ServerError); });
        EXPECT_TRUE(
            eventually([&] { return recorder->count(mcl::EventKind::contended) > before; }));
      },
      [&] {
        EXPECT_EQ(lock->release(), mcl::Release::lost);
        next.join();
      });
}

// Fault: holders have no END, so a waiter counts their leases. Promise: it counts anew for each
// holder, even if both have the same COUNT.
TEST_F(Log, ANewHolderGetsItsWholeLease) {
  constexpr auto lease = 1000ms;  // as entry() writes it
  put("mcl2 0 +" + entry("other.1", "0"));
  (void)mcl::Lock(client, "key").try_lock_for(lease / 2);
  const auto second_came = std::chrono::steady_clock::now();
  put("mcl2 0 +" + entry("other.2", "0"));
  mcl::Lock next(client, "key");
  ASSERT_TRUE(next.try_lock_for(patience));
  EXPECT_GE(std::chrono::steady_clock::now() - second_came, lease);
}

// Fault: another key is contended that shares its KeyHistory with this one. Promise: nothing is
// appended to an item before this process has read it.
TEST_F(Log, NothingIsAppendedBeforeTheFirstRead) {
  const auto slot = [](const std::string& key) {
    constexpr std::size_t slots = 1024;  // of KeyHistory
    return std::hash<std::string>{}("memcachedlock:" + key) % slots;
  };
  int number = 0;
  while (slot("busy" + std::to_string(number)) != slot("key")) ++number;
  const std::string busy = "busy" + std::to_string(number);
  const std::string value = "not a lock";
  put(value);
  mcl::Lock holder(other, busy);
  holder.lock();
  EXPECT_FALSE(mcl::Lock(client, busy).try_lock_for(20ms));
  EXPECT_THROW((void)mcl::Lock(client, "key").try_lock_for(20ms), mcl::ServerError);
  EXPECT_EQ(record(), value);
}

}  // namespace
}  // namespace log_test
