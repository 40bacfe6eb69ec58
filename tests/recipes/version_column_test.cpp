// Runs the version column recipe with a failing update, a hung update and outages.
// The example's headers are included first, so that they stay outside the namespace below.
#include <gtest/gtest.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <cstdlib>
#include <exception>
#include <fstream>
#include <iostream>
#include <pqxx/pqxx>
#include <string>
#include <thread>
#include <typeinfo>

#include "handler/connection_pool.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/local_postgres.hpp"
#include "support/local_proxy.hpp"

#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wreturn-type"
namespace wallets {
#include "version_column.cpp"
}
#pragma GCC diagnostic pop

namespace {

using wallets::execute;
using wallets::make_deposits;

long balance() { return execute("SELECT balance FROM wallets")[0][0].as<long>(); }

TEST(VersionColumn, LosesNoUpdateUnderFaults) {
  LocalProxy proxy(ProxyKind::twemproxy);
  const LocalPostgres database;
  const TemporaryDirectory directory;
  const std::string service_file = directory.path() + "/service.conf";
  std::string settings = database.address();
  std::ranges::replace(settings, ' ', '\n');
  std::ofstream(service_file) << "[wallets]\n" << settings << '\n';
  setenv("PGSERVICEFILE", service_file.c_str(), 1);
  setenv("PGSERVICE", "wallets", 1);
  setenv("MEMCACHEDLOCK_SERVERS", proxy.address().c_str(), 1);
  setenv("MEMCACHEDLOCK_BEST_EFFORT", "on", 1);

  // An error other than a conflict reaches the caller.
  execute(
      "CREATE TABLE wallets (id int, balance int CONSTRAINT empty CHECK (balance = 0),"
      " version int); INSERT INTO wallets VALUES (1, 0, 0)");
  EXPECT_THROW(make_deposits(), pqxx::check_violation);
  execute("ALTER TABLE wallets DROP CONSTRAINT empty");
  execute(
      "CREATE FUNCTION deny() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN"
      " RAISE insufficient_privilege; END $$;"
      "CREATE TRIGGER deny AFTER UPDATE ON wallets EXECUTE FUNCTION deny()");
  EXPECT_THROW(make_deposits(), pqxx::insufficient_privilege);
  execute("DROP TRIGGER deny ON wallets");

  // If the connection fails during the update, the caller cannot know whether it was committed.
  for (const std::string fault : {"PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(60)",
                                  "RAISE connection_failure", "RAISE admin_shutdown"}) {
    execute("CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN " + fault +
            "; END $$");
    execute("CREATE TRIGGER fail AFTER UPDATE ON wallets EXECUTE FUNCTION fail()");
    EXPECT_THROW(make_deposits(), pqxx::in_doubt_error) << fault;
    execute("DROP TRIGGER fail ON wallets; DROP FUNCTION fail");
  }

  // The next update hangs before it locks the row, so other writers can overtake it.
  execute(
      "CREATE SEQUENCE updates;"
      "CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN"
      " IF nextval('updates') = 1 THEN PERFORM pg_advisory_xact_lock(1); END IF;"
      " RETURN NULL; END $$;"
      "CREATE TRIGGER hang BEFORE UPDATE ON wallets EXECUTE FUNCTION hang()");
  {
    std::jthread hung;
    pqxx::connection blocker;
    pqxx::nontransaction(blocker).exec("SELECT pg_advisory_lock(1)");
    hung = std::jthread(make_deposits);
    EXPECT_TRUE(eventually([] { return !execute("SELECT FROM updates WHERE is_called").empty(); }));
    make_deposits();
    EXPECT_EQ(balance(), 30);
    proxy.stop();
    proxy.start();
  }
  EXPECT_EQ(balance(), 60);

  for (LocalServer& node : proxy.nodes) node.stop();
  make_deposits();
  EXPECT_EQ(balance(), 90);
}

}  // namespace
