// Tests how the example request handler responds to PostgreSQL failures. All tests share one
// private server.
#include "handler/handler.hpp"

#include <gtest/gtest.h>

#include <atomic>
#include <latch>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "support/local_postgres.hpp"
#include "support/local_server.hpp"

namespace {

long deposit(long balance) { return balance + 1; }

class Handler : public testing::Test {
 protected:
  static void SetUpTestSuite() { database = std::make_unique<LocalPostgres>(); }
  static void TearDownTestSuite() { database.reset(); }
  static inline std::unique_ptr<LocalPostgres> database;

  Handler() {
    sql.exec(
        "SET client_min_messages = warning;"
        "DROP TABLE IF EXISTS accounts;"
        "CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL);"
        "INSERT INTO accounts VALUES (1, 100), (2, 100)");
  }
  // The next test's connection must not inherit a read-only default.
  void TearDown() override { sql.exec("ALTER ROLE test RESET ALL"); }

  long balance(int id) {
    const auto result = sql.exec("SELECT balance FROM accounts WHERE id = " + std::to_string(id));
    return result[0][0].as<long>();
  }

  /// Runs a PL/pgSQL statement during each commit that updates an account.
  void during_commit(const std::string& statement) {
    sql.exec("CREATE OR REPLACE FUNCTION fault() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN " +
             statement + "; RETURN NULL; END $$");
    sql.exec(
        "DROP TRIGGER IF EXISTS fault ON accounts;"
        "CREATE CONSTRAINT TRIGGER fault AFTER UPDATE ON accounts INITIALLY DEFERRED"
        " FOR EACH ROW EXECUTE FUNCTION fault()");
  }

  LocalServer memcached;
  pqxx::connection connection{database->address()};
  pqxx::nontransaction sql{connection};
  AccountHandler handler{database->address(), memcached.address()};
};

TEST_F(Handler, DiscardsAllConnectionsToADemotedPrimary) {
  // Sessions that start under this setting stay read-only, like connections to a demoted primary.
  sql.exec("ALTER ROLE test SET default_transaction_read_only = on");
  const auto open_second_connection = [&](long old) {
    EXPECT_EQ(handler.handle(99, deposit), 404);
    sql.exec("ALTER ROLE test RESET default_transaction_read_only");
    return deposit(old);
  };
  EXPECT_EQ(handler.handle(1, open_second_connection), 503);

  const auto use_second_connection = [&](long old) {
    EXPECT_EQ(handler.handle(2, deposit), 200);
    return deposit(old);
  };
  EXPECT_EQ(handler.handle(1, use_second_connection), 200);
  EXPECT_EQ(balance(1), 101);
  EXPECT_EQ(balance(2), 101);
}

TEST_F(Handler, SlowRowLeavesConnectionsForOtherRows) {
  constexpr int max_pending = 8;
  std::atomic<int> running = 0;
  std::latch finish(1);
  const auto slow = [&](long old) {
    ++running;
    finish.wait();
    return deposit(old);
  };
  std::vector<std::jthread> threads;
  for (int i = 0; i < max_pending; ++i) threads.emplace_back([&] { handler.handle(1, slow); });

  EXPECT_TRUE(eventually([&] { return running == max_pending; }));
  EXPECT_EQ(handler.handle(1, deposit), 429);
  EXPECT_EQ(handler.handle(2, deposit), 200);
  finish.count_down();
}

TEST_F(Handler, DisconnectDuringCommitIsInDoubt) {
  during_commit("PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(60)");
  EXPECT_EQ(handler.transfer(1, 2, 25), 500);
}

// SQLSTATE class 08 makes libpqxx report a connection failure while the connection is still open,
// as it does after a TCP timeout with libpq 13. A server that shuts down sends 57P01.
TEST_F(Handler, ConnectionFailureDuringCommitIsInDoubtEvenIfTheConnectionStaysOpen) {
  for (const std::string state : {"08006", "08P01", "57P01"}) {
    during_commit("RAISE SQLSTATE '" + state + "'");
    EXPECT_EQ(handler.transfer(1, 2, 25), 500) << state;
    EXPECT_EQ(handler.handle(1, deposit), 500) << state;
  }
}

TEST_F(Handler, CommitThatTheServerRejectsIsNotInDoubt) {
  during_commit("RAISE serialization_failure");
  EXPECT_EQ(handler.transfer(1, 2, 25), 409);
  during_commit("RAISE query_canceled");
  EXPECT_EQ(handler.transfer(1, 2, 25), 503);
  during_commit("RAISE check_violation");
  EXPECT_THROW(handler.transfer(1, 2, 25), pqxx::check_violation);
  during_commit("RAISE insufficient_privilege");
  EXPECT_THROW(handler.transfer(1, 2, 25), pqxx::insufficient_privilege);
  EXPECT_EQ(balance(1), 100);
}

// libpqxx 6.4 reports a TCP timeout of libpq 13 in this way.
TEST_F(Handler, ErrorWithoutSqlstateBeforeCommitReturns503) {
  EXPECT_EQ(handler.handle(1, [](long) -> long { throw pqxx::sql_error("timed out"); }), 503);
  EXPECT_EQ(handler.handle(1, deposit), 200);
}

// libpqxx 7.0.1 to 7.2.0 report a serialization_failure in this way.
TEST_F(Handler, ServerErrorWithoutSqlstateIsNotABrokenConnection) {
  struct Rollback : pqxx::sql_error {
    Rollback() : pqxx::sql_error("could not serialize access") {}
  };
  EXPECT_THROW(handler.handle(1, [](long) -> long { throw Rollback(); }), Rollback);
}

TEST_F(Handler, LockTimeoutReturns503) {
  sql.exec("ALTER ROLE test SET lock_timeout = '50ms'");
  sql.exec("BEGIN; SELECT FROM accounts WHERE id = 1 FOR UPDATE");
  EXPECT_EQ(handler.handle(1, deposit), 503);
  sql.exec("ROLLBACK");
  EXPECT_EQ(balance(1), 100);
}

}  // namespace
