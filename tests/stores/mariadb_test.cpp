// with_zlock in front of MariaDB: which settings lose no write. All tests share one private server.
#include <gtest/gtest.h>
#include <mysqld_error.h>

#include <atomic>
#include <future>
#include <memory>
#include <string>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/local_mariadb.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"

namespace mcl = memcachedlock;

namespace {

bool is_conflict(const MariaDbError& error) {
  return error.number == ER_LOCK_DEADLOCK || error.number == ER_CHECKREAD;
}
using Conflict = mcl::ConflictIf<MariaDbError, is_conflict>;

constexpr int writers = 4;
constexpr int calls = writers * 10;
constexpr const char* serializable = "SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE";
constexpr const char* snapshots = "SET SESSION innodb_snapshot_isolation = ON";

class MariaDb : public testing::Test {
 protected:
  static void SetUpTestSuite() { database = std::make_unique<LocalMariaDb>(); }
  static void TearDownTestSuite() { database.reset(); }
  static inline std::unique_ptr<LocalMariaDb> database;

  MariaDb() {
    admin.run("CREATE DATABASE IF NOT EXISTS test");
    admin.run(
        "CREATE TABLE IF NOT EXISTS test.counter (id int PRIMARY KEY, value int) ENGINE=InnoDB");
    admin.run("REPLACE INTO test.counter VALUES (1, 0)");
  }

  /// Adds 1 to the counter in each of `calls` calls, and returns the stored value. Each writer
  /// first runs the statement `setting`.
  int count(const std::string& setting = "") {
    std::vector<std::future<void>> threads(writers);
    for (auto& thread : threads) {
      thread = std::async(std::launch::async, [&] {
        MariaDbConnection connection = database->connect();
        if (!setting.empty()) connection.run(setting);
        const auto write = mcl::with_zlock<Conflict>(client, key, [&] { add_one(connection); },
                                                     {.max_attempts = 1'000});
        for (int i = 0; i < calls / writers; ++i) write();
      });
    }
    for (auto& thread : threads) thread.get();
    return std::stoi(admin.run(query));
  }

  void add_one(MariaDbConnection& connection) {
    connection.run("BEGIN");
    try {
      const int seen = std::stoi(connection.run(query));
      ++reads;
      EXPECT_TRUE(eventually([&] { return reads >= reads_before_first_write; }));
      connection.run("UPDATE test.counter SET value = " + std::to_string(seen + 1) +
                     " WHERE id = 1");
      connection.run("COMMIT");
    } catch (const MariaDbError&) {
      connection.run("ROLLBACK");
      throw;
    }
  }

  /// Lets all writers run unlocked, and read the same first value.
  void collide_without_memcached() {
    server.stop();
    reads_before_first_write = writers;
  }

  static std::string key() { return "counter"; }

  LocalServer server;
  mcl::MemcachedClient client = patient_client(server.address());
  MariaDbConnection admin = database->connect();
  std::string query = "SELECT value FROM test.counter WHERE id = 1";
  std::atomic<int> reads{0};
  int reads_before_first_write = 1;
};

TEST_F(MariaDb, WritersThatWaitForTheLockDoNotConflict) {
  EXPECT_EQ(count(serializable), calls);
  EXPECT_EQ(reads, calls);
}

TEST_F(MariaDb, TheDefaultIsolationLosesWritesWithoutMemcached) {
  if (admin.run("SELECT @@innodb_snapshot_isolation") == "1") {
    GTEST_SKIP() << "this version has snapshot isolation by default";
  }
  collide_without_memcached();
  EXPECT_LT(count(), calls);
  EXPECT_EQ(reads, calls);
}

TEST_F(MariaDb, SerializableLosesNoWriteWithoutMemcached) {
  collide_without_memcached();
  EXPECT_EQ(count(serializable), calls);
  EXPECT_GT(reads, calls);
}

TEST_F(MariaDb, SnapshotIsolationLosesNoWriteWithoutMemcached) {
  collide_without_memcached();
  EXPECT_EQ(count(snapshots), calls);
  EXPECT_GT(reads, calls);
}

TEST_F(MariaDb, ReadingForUpdateLosesNoWriteWithoutMemcached) {
  server.stop();
  query += " FOR UPDATE";
  EXPECT_EQ(count(), calls);
}

TEST_F(MariaDb, AnErrorWithAnotherNumberIsNoConflict) {
  int runs = 0;
  const auto insert = mcl::with_zlock<Conflict>(client, key, [&] {
    ++runs;
    admin.run("INSERT INTO test.counter VALUES (1, 0)");
  });
  EXPECT_THROW(insert(), MariaDbError);
  EXPECT_EQ(runs, 1);
}

}  // namespace
