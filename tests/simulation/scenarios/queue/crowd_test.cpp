// Many readers of one key.
#include <deque>

#include "scenario.hpp"
#include "support/lock_once.hpp"

namespace crowd_test {
namespace {

class Crowd : public testing::Test {
 protected:
  Crowd() {
    warm_up(client);
    sim::faults.latency = 500us;
  }

  /// Returns a process in which `count` threads call `read` with a shared lock of the key.
  [[nodiscard]] sim::Process readers(int count, const std::function<void(mcl::Lock&)>& read,
                                     mcl::LockOptions options = {}) const {
    options.mode = mcl::Mode::shared;
    return sim::Process([this, count, read, options] {
      const mcl::MemcachedClient own(server.address());
      warm_up(own);
      std::deque<std::jthread> threads;
      for (int number = 0; number < count; ++number) {
        threads.emplace_back([&] {
          mcl::Lock lock(own, readers_key, options);
          read(lock);
        });
      }
    });
  }

  /// Its threads hold the lock for about 50 ms, again and again.
  [[nodiscard]] sim::Process busy_readers(int count, sim::Time time) {
    return readers(count, [this, end = sim::now() + time](mcl::Lock& lock) {
      for (; sim::now() < end; ++reads) {
        lock.lock();
        ++inside;
        sim::sleep(sim::between(40ms, 60ms));
        --inside;
        EXPECT_EQ(lock.release(), mcl::Release::released);
      }
    });
  }

  sim::Server server;
  const mcl::MemcachedClient client{server.address()};
  std::string readers_key = "key";
  int reads = 0;
  int inside = 0;
};

TEST_F(Crowd, ReadsNearlyAllTheTime) {
  const sim::Process other = busy_readers(50, 1s);
  busy_readers(50, 1s).join();
  other.join();
  EXPECT_GT(reads, 2'000 * 8 / 10);
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

TEST_F(Crowd, LetsAWriterInAndFollowsItAtOnce) {
  const sim::Process crowd = busy_readers(100, 600ms);
  sim::sleep(200ms);
  mcl::Lock writer(client, "key");
  EXPECT_TRUE(writer.try_lock_for(100ms));
  sim::sleep(100ms);
  EXPECT_EQ(inside, 0);
  EXPECT_EQ(writer.release(), mcl::Release::released);
  sim::sleep(35ms);
  EXPECT_EQ(inside, 100);
}

TEST_F(Crowd, DoesNotPassAWriterOfItsOwnProcess) {
  mcl::Lock held(client, "key");
  held.lock();
  std::string order;
  std::deque<std::jthread> threads;
  for (const char kind : std::string("rrrWrrr")) {
    threads.emplace_back([&, kind] {
      mcl::Lock lock(client, "key");
      kind == 'W' ? lock.lock() : lock.lock_shared();
      order += kind;
      sim::sleep(20ms);
    });
    sim::sleep(10ms);
  }
  held.unlock();
  threads.clear();
  EXPECT_EQ(order, "rrrWrrr");
}

// Its lease outlasts the item, and only a `cas` puts that expiry off.
TEST_F(Crowd, AdmitsAReaderWithAFarLongerLease) {
  const sim::Process crowd = busy_readers(100, 700ms);
  sim::sleep(200ms);
  mcl::Lock lock(client, "key", {.timeout = 5h});
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { lock.lock_shared(); }), 0s, 200ms));
  crowd.join();
  EXPECT_GT(lock.remaining(), 4h);
}

TEST_F(Crowd, RenewsItsLeasesAndKeepsItsLogShort) {
  const auto read = [](mcl::Lock& lock) {
    lock.lock();
    sim::sleep(5s);
    EXPECT_EQ(lock.release(), mcl::Release::released);
  };
  const sim::Process crowd = readers(100, read, {.timeout = 1s, .renew = true});
  sim::sleep(4'500ms);
  EXPECT_LT(std::ranges::count(server.get("memcachedlock:key"), ' '), 300);
}

TEST_F(Crowd, TellsEachReaderItsOwnOutcome) {
  int lost = 0;
  const sim::Process crowd = readers(40, [&, end = sim::now() + 1s](mcl::Lock& lock) {
    lock.lock();
    sim::sleep(end - sim::now());
    lost += lock.release() == mcl::Release::lost ? 1 : 0;
  });
  sim::sleep(500ms);
  mcl::Lock last(client, "key");  // keeps the item
  last.lock_shared();
  const std::string record = server.get("memcachedlock:key");
  const std::size_t id = record.find_first_of("+?") + 1;
  const std::string word = " !" + record.substr(id, record.find(':') - id) + ":0";
  server.ask("append memcachedlock:key 0 0 " + std::to_string(word.size()) + "\r\n" + word);
  crowd.join();
  EXPECT_EQ(lost, 1);
}

// The writes of a batch share one parsed record, so a long key must not split them into requests.
TEST_F(Crowd, LosesNoWriteWithALongKey) {
  readers_key = std::string(230, 'k');
  int released = 0;
  const auto read = [&, end = sim::now() + 3s](mcl::Lock& lock) {
    lock.lock();
    sim::sleep(end - sim::now());
    released += lock.release() == mcl::Release::released ? 1 : 0;
  };
  readers(200, read, {.timeout = 1s, .renew = true}).join();
  EXPECT_EQ(released, 200);
  EXPECT_EQ(server.get("memcachedlock:" + readers_key), "");
}

TEST_F(Crowd, WaitsOnceForAServerThatHangs) {
  const sim::Process crowd = readers(40, [](mcl::Lock& lock) {
    lock.lock();
    sim::sleep(sim::between(300ms, 900ms));
    const auto release = [&] { EXPECT_EQ(lock.release(), mcl::Release::unavailable); };
    EXPECT_TRUE(sim::is_within(sim::time_of(release), 0s, 1'020ms));
  });
  sim::sleep(200ms);
  server.pause();
}

TEST_F(Crowd, DoesNotOverfillItsRecord) {
  mcl::Lock first(client, "key");
  first.lock_shared();
  std::string others;
  for (int number = 0; number < 979; ++number)
    others += " +" + std::to_string(number) + ":s:30000:0:0:0:-:-@h:1:1";
  server.ask("append memcachedlock:key 0 0 " + std::to_string(others.size()) + "\r\n" + others);
  readers(40, [&](mcl::Lock& lock) {
    reads += lock.try_lock() ? 1 : 0;
    sim::sleep(1s);
  }).join();
  EXPECT_EQ(reads, 20);
}

// Renewals of several keys share a request, and one of the keys has many readers.
TEST(TwoCrowds, KeepTheirLeasesInSharedRenewals) {
  const sim::Server server;
  const mcl::MemcachedClient client(server.address());
  std::deque<std::jthread> threads;
  for (int number = 0; number < 40; ++number) {
    threads.emplace_back([&, key = number % 2 == 0 ? "one" : "other"] {
      mcl::Lock lock(client, key, {.timeout = 1s, .renew = true});
      lock.lock_shared();
      sim::sleep(5s);
      EXPECT_EQ(lock.release(), mcl::Release::released);
    });
  }
}

}  // namespace
}  // namespace crowd_test
