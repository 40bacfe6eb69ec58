// The log in a lock's record: what waiters write to keep their position, and which entries they
// remove. Some tests write the words of other clients by hand.
#include <algorithm>
#include <vector>

#include "scenario.hpp"
#include "support/fault_proxy.hpp"
#include "support/hand_written.hpp"
#include "support/lock_once.hpp"
#include "support/recorder.hpp"

namespace log_test {
namespace {

class Log : public HandWritten<sim::Server> {
 protected:
  [[nodiscard]] std::string token_of(const mcl::Lock& lock) const {
    EXPECT_TRUE(lock.owns_lock());
    return mcl::inspect(client, "key")->holders.at(0).acquisition_id();
  }
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address(), {.observer = recorder}};
  const mcl::MemcachedClient other{server.address()};
};

// Promise: the record counts releases while others wait, so that `top` can show how fast the lock
// changes hands. What waiters write does not count.
TEST_F(Log, CountsReleases) {
  const auto counted = [&] { return mcl::inspect(client, "key")->releases; };
  mcl::RLock first = stranger(client);
  first.lock();
  append(" ?" + entry("other.1", time_in(3'600)));
  EXPECT_FALSE(stranger(other).try_lock_for(50ms));
  EXPECT_EQ(counted(), 0U);
  EXPECT_EQ(first.release(), mcl::Release::released);
  EXPECT_EQ(counted(), 1U);
  std::jthread next([&] {
    mcl::RLock second = stranger(other);
    second.lock();
    EXPECT_TRUE(second.extend());
    append(" ?" + entry("other.2", time_in(3'600)));
    EXPECT_EQ(second.release(), mcl::Release::released);
  });
  sim::await([&] { return sim::waiters(server) == 1; });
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
  // This wait has its own process, because a process remembers what it has read.
  sim::Process([&] {
    EXPECT_FALSE(stranger(mcl::MemcachedClient(server.address())).try_lock_for(2ms));
  }).join();
  EXPECT_EQ(record().find(" ?"), std::string::npos) << record();
  std::jthread waiter([&] { EXPECT_TRUE(stranger(client).try_lock_for(1min)); });
  sim::sleep(10ms);
  EXPECT_EQ(sim::waiters(server), 4);
  put("mcl2 0");
}

// Promise: a waiter postpones the item's expiry. The holder made the item for its own lease, and
// without the item the queue would be gone.
TEST_F(Log, AWaiterPutsTheExpiryOff) {
  mcl::Lock holder(other, "key");
  holder.lock();
  const long before = number("^mcl2 ([0-9]+) ");
  std::jthread waiter([&] { lock_once(stranger(client, 1h)); });
  sim::sleep(10ms);
  EXPECT_GT(number("^mcl2 ([0-9]+) "), before + 3'600);
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Promise: a waiter renews its entry in time, so that others do not remove it as expired.
TEST_F(Log, AWaiterIsNotTakenForDead) {
  mcl::Lock holder(other, "key", {.timeout = 1h});
  holder.lock();
  std::jthread waiter([&] { lock_once(stranger(client)); });
  sim::await([&] { return sim::waiters(server) == 1; });
  std::jthread behind([&] { lock_once(stranger(other)); });
  sim::await([&] { return sim::waiters(server) == 2; });
  const auto first_waiter = [&] { return mcl::inspect(client, "key")->waiters.at(0).acquisition_id(); };
  const std::string token = first_waiter();
  sim::sleep(70s);  // more than two leases
  EXPECT_EQ(first_waiter(), token);
  EXPECT_EQ(sim::waiters(server), 2);
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: a waiter has died, and no other client writes. Promise: the holder keeps the log short,
// although each of its requests appends a word.
TEST_F(Log, AHolderKeepsTheLogShort) {
  struct Conflict {};
  mcl::ZLock<Conflict> holder(client, "key");
  holder.lock();
  append(" ?" + entry("dead.1", time_in(3'600)));
  std::size_t most = 0;
  for (int i = 0; i < 100; ++i) {
    EXPECT_TRUE(holder.extend());
    holder.reserve();
    EXPECT_TRUE(holder.try_lock());
    most = std::max(most, record().size());
  }
  EXPECT_LT(most, 2'500U);
  append(" -dead.1");
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: the waiters of a whole host have died. Promise: clients remove all of them at once, and do
// not fill the log with their removals.
TEST_F(Log, ManyDeadWaitersAreRemovedAtOnce) {
  std::string text = "mcl2 " + time_in(7'200) + " +" + entry("held.1", time_in(3'600));
  for (int i = 0; i < 150; ++i) text += " *" + entry("dead." + std::to_string(i), time_in(-5));
  put(text);
  warm_up(client);
  std::vector<std::jthread> lookers;
  for (int i = 0; i < 8; ++i) {
    lookers.emplace_back([&] {
      while (sim::waiters(server) > 0) {
        EXPECT_FALSE(stranger(client).try_lock());
        EXPECT_LT(record().size(), text.size() + 5'000);
      }
    });
  }
  EXPECT_LE(sim::time_of([&] { lookers.clear(); }), 10ms);
  EXPECT_EQ(sim::waiters(server), 0);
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
      sim::sleep(100ms);
    }
  });
  mcl::RLock lock = stranger(client);
  std::jthread waiter([&] { lock.lock(); });
  sim::sleep(2s);  // the grace
  EXPECT_EQ(sim::waiters(server), waiters + 1);
  sim::sleep(2'600ms);
  EXPECT_EQ(record().find("dead"), std::string::npos) << record();
  EXPECT_EQ(mcl::inspect(client, "key")->holders.at(0).acquisition_id(), "alive.1");
  alive = {};
  append(" -alive.1");
}

// Fault: a waiter has died. Promise: the waiters behind it remove its entry as soon as it has
// expired.
TEST_F(Log, ADeadWaiterIsRemovedOnceItHasExpired) {
  mcl::Lock holder(other, "key", {.renew = false});
  holder.lock();
  append(" ?" + entry("dead.1", time_in(10)) + " ?" + entry("alive.1", time_in(3'600)));
  const std::jthread waiter([&] { lock_once(stranger(client)); });
  const auto first_waiter = [&] { return mcl::inspect(client, "key")->waiters.at(0).acquisition_id(); };
  sim::sleep(9s);
  EXPECT_EQ(first_waiter(), "dead.1");
  sim::sleep(3s);
  EXPECT_EQ(first_waiter(), "alive.1");
  append(" -alive.1");
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: a waiter has died before it is granted the lock, so it never confirms. Promise: its entry
// is removed after the grace. try_lock() does that too, each time with another lock object.
TEST_F(Log, AHolderThatNeverConfirmedIsRemoved) {
  for (const bool waits : {true, false}) {
    const std::string dead = waits ? "dead.1" : "dead.2";
    put("mcl2 0 *" + entry(dead, time_in(3'600), "30000"));
    const auto began = sim::now();
    if (waits) {
      lock_once(mcl::Lock(client, "key"));
    } else {
      while (!mcl::Lock(client, "key").try_lock()) sim::sleep(100ms);
    }
    EXPECT_TRUE(sim::is_within(sim::now() - began, 2s, 2'300ms));
  }
}

// Fault: a renewal arrives behind a later one. Promise: it does not shorten the lease.
TEST_F(Log, ALateRenewalShortensNoLease) {
  mcl::Lock holder(other, "key", {.renew = false});
  holder.lock();
  EXPECT_TRUE(holder.extend());
  append(" =" + token_of(holder) + ":" + time_in(-5));
  for (int second = 0; second < 29; ++second) {
    EXPECT_FALSE(mcl::Lock(client, "key").try_lock());
    sim::sleep(1s);
  }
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
    mcl::Lock holder(client, "key");
    holder.lock();
    if (renews) {
      EXPECT_TRUE(holder.extend());
    }
    const auto token = holder.fencing_token();
    append(" ?" + entry("other.1", time_in(3'600)));
    EXPECT_TRUE(holder.extend());  // reads that a client waits
    std::jthread next([&] {
      mcl::Lock lock(client, "key");
      lock.lock();
      EXPECT_LT(token, lock.fencing_token());
      const auto shown = mcl::inspect(client, "key")->token;
      EXPECT_TRUE(!shown || shown == lock.fencing_token());
      EXPECT_TRUE(lock.extend());
      append(" -other.1");
      EXPECT_EQ(lock.release(), mcl::Release::released);
    });
    sim::await([&] { return recorder->count(mcl::EventKind::contended) == 1 + renews; });
    EXPECT_EQ(holder.release(), mcl::Release::released);
  }
}

// Promise: a named owner's entry is not handed over, because other members of the owner hold by it.
TEST_F(Log, ANamedOwnersEntryIsNotHandedOver) {
  mcl::RLock holder(client, "key", {.owner = mcl::OwnerId::named("o")});
  holder.lock();
  append(" ?" + entry("other.1", time_in(3'600)));
  EXPECT_TRUE(holder.extend());  // reads that a client waits
  std::jthread next([&] { lock_once(mcl::Lock(client, "key")); });
  sim::await([&] { return recorder->count(mcl::EventKind::contended) == 1; });
  EXPECT_EQ(holder.release(), mcl::Release::released);
  EXPECT_EQ(mcl::inspect(client, "key")->holders.at(0).acquisition_id(), "other.1");
  append(" -other.1");
}

// Promise: break_lock() does not remove a holder to which the lock was handed over after inspect().
TEST_F(Log, BreakLockSparesTheNextHolder) {
  mcl::Lock holder(client, "key");
  holder.lock();
  append(" ?" + entry("other.1", time_in(3'600)));
  EXPECT_TRUE(holder.extend());
  const auto seen = mcl::inspect(client, "key");
  std::jthread next([&] {
    mcl::Lock lock(client, "key");
    lock.lock();
    EXPECT_EQ(mcl::break_lock(client, *seen), mcl::Broken::changed);
    append(" -other.1");
    EXPECT_EQ(lock.release(), mcl::Release::released);
  });
  sim::await([&] { return recorder->count(mcl::EventKind::contended) == 1; });
  EXPECT_EQ(holder.release(), mcl::Release::released);
}

// Fault: an acquire needs two requests, and its entry is removed between them. Promise: it goes on
// with a new acquisition id, because another removal of the old one may still arrive.
TEST_F(Log, ARemovedAcquisitionIdIsNotReused) {
  std::string taken_out;
  bool has_struck = false;
  FaultProxy proxy(server.port());
  proxy.follow([&](std::string& request) -> std::string {
    if (has_struck || request.find("append ") == std::string::npos) return {};
    taken_out = part("[+?]([^:]+):x");
    if (taken_out.empty()) return {};
    append(" !" + taken_out + ":0 ?" + entry("other.1", "0"));
    has_struck = true;
    return {};
  });
  const auto behind = mcl::MemcachedClient(proxy.address());
  mcl::RLock lock(behind, "key", {.owner = mcl::OwnerId::named("o")});
  std::jthread leaves([&] {
    sim::await([&] { return has_struck; });
    append(" -other.1");
  });
  lock.lock();
  EXPECT_TRUE(has_struck);
  EXPECT_NE(mcl::inspect(behind, "key")->holders.at(0).acquisition_id(), taken_out);
}

// Fault: many waiters have died. Promise: a single try_lock() removes all whose entries have
// expired, and acquires the lock.
TEST_F(Log, DeadWaitersCostNothing) {
  std::string words;
  for (int i = 0; i < 20; ++i) words += " *" + entry("dead." + std::to_string(i), time_in(-20));
  put("mcl2 0" + words);
  warm_up(client);
  EXPECT_LE(sim::time_of([&] { EXPECT_TRUE(mcl::Lock(client, "key").try_lock()); }), 5ms);
}

// Promise: inspect() shows the fencing token that the holder has, or none.
TEST_F(Log, AnotherTokenIsNotShown) {
  mcl::Lock holder(other, "key");
  holder.lock();
  const auto token = holder.fencing_token();
  EXPECT_EQ(mcl::inspect(client, "key")->token, token);
  {
    std::jthread waiter([&] { EXPECT_FALSE(stranger(client).try_lock_for(100ms)); });
  }
  std::string words;
  for (int i = 0; i < 60; ++i) words += " -nobody.1";
  append(words);
  EXPECT_FALSE(stranger(client).try_lock_for(100ms));  // a waiter rewrites the record
  EXPECT_EQ(record().find("nobody"), std::string::npos);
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
  std::jthread waiter([&] { lock_once(stranger(client)); });
  sim::sleep(10ms);
  EXPECT_EQ(record().find(" -nobody."), std::string::npos);
  EXPECT_EQ(sim::waiters(server), 1);
  EXPECT_EQ(holder.release(), mcl::Release::released);
  waiter.join();
  EXPECT_EQ(server.get("memcachedlock:key"), "");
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
  sim::sleep(1s);  // a process relies on what it read for a second
  EXPECT_THROW(reader.lock_shared(), mcl::ServerError);
  EXPECT_THROW((void)reader.try_lock_shared(), mcl::ServerError);
  EXPECT_EQ(record(), value);
}

// Fault: holders have no END, so a waiter counts their leases. Promise: it counts anew for each
// holder, even if both have the same COUNT.
TEST_F(Log, ANewHolderGetsItsWholeLease) {
  put("mcl2 0 +" + entry("other.1", "0", "30000"));
  mcl::Lock next(client, "key");
  EXPECT_FALSE(next.try_lock_for(15s));
  put("mcl2 0 +" + entry("other.2", "0", "30000"));
  // The waiter counts 1 % more than the lease.
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { next.lock(); }), 30'300ms, 30'600ms));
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
