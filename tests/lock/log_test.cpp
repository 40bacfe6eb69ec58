// The log in a lock's record at a real memcached: items that are full, and items of other programs.
#include <gtest/gtest.h>

#include <memory>
#include <optional>
#include <string>
#include <thread>

#include "memcachedlock/memcachedlock.hpp"
#include "support/hand_written.hpp"
#include "support/local_server.hpp"
#include "support/lock_once.hpp"
#include "support/patient_client.hpp"
#include "support/recorder.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace log_test {
namespace {

class Log : public HandWritten<LocalServer> {
 protected:
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client = patient_client(server.address(), {.observer = recorder});
  const mcl::MemcachedClient other = patient_client(server.address());
};

/// A record that fills its item, so that memcached refuses any further word.
class FullItem : public HandWritten<LocalServer> {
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
  const std::string end = time_in(3'600);
  fill("mcl2 0 +" + entry("dead.1", end, "3600000"));
  lock_once(mcl::Lock(client, "other"));  // the first contact takes more requests
  const long before = server.counted({"cmd_get"});
  mcl::Lock lock(client, "key", {.interval = 1min});  // so that it seldom polls
  EXPECT_FALSE(lock.try_lock_for(200ms));
  std::string expired = record();
  put(expired.replace(expired.find(end), end.size(), time_in(-5)));
  lock.lock();
  EXPECT_EQ(lock.release(), mcl::Release::released);
  EXPECT_LT(server.counted({"cmd_get"}) - before, 100);
}

// Fault: the record of a named owner is full, so another member can't join. Promise: that member
// waits, and reports no error.
TEST_F(FullItem, ANamedOwnerWaits) {
  fill("mcl2 0 +other.1:x:3600000:" + time_in(3'600) + ":0:1:-:n:o@elsewhere:1:1");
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
  EXPECT_TRUE(status->holders.at(0).acquisition_id().starts_with("w1."));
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

// Fault: another program stores a value at a key, within the second in which this process still
// expects a lock's record there. Promise: the item is neither replaced nor deleted. At most a word
// is appended to it.
TEST_F(Log, OtherProgramsItemsAreNotReplaced) {
  const std::string value = "mcl1 held 30000 0123456789abcde 0 - 1795723986/t.1@host:2:3";
  /// Runs `before`, lets another program store its value, and checks that `act` leaves that there.
  const auto keeps_its_value = [&](const char* act_name, const auto& before, const auto& act) {
    (void)server.ask("delete memcachedlock:key\r\n");
    before();
    (void)server.ask("set memcachedlock:key 7 999 " + std::to_string(value.size()) + "\r\n" +
                     value + "\r\n");
    act();
    EXPECT_TRUE(record().starts_with(value)) << act_name;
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
        put("mcl2 " + time_in(3'600) + " +" + entry("holder", time_in(3'600), "3600000"));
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

}  // namespace
}  // namespace log_test
