// Runs the billing example with TLS through a restart and a freeze of its lock servers.
// The example's headers are included first, so that they stay outside the namespace below.
#include <gtest/gtest.h>
#include <linux/filter.h>
#include <sys/socket.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <chrono>
#include <condition_variable>
#include <cstdio>
#include <functional>
#include <limits>
#include <mutex>
#include <pqxx/pqxx>
#include <random>
#include <string>
#include <thread>
#include <type_traits>
#include <utility>

#include "handler/connection_pool.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/postgres.hpp"
#include "support/certificates.hpp"
#include "support/local_postgres.hpp"
#include "support/local_server.hpp"

#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wreturn-type"
namespace billing {
#include "billing.cpp"
}
#pragma GCC diagnostic pop

namespace {

using billing::Billing;
using namespace std::chrono_literals;

class BillingExample : public testing::Test {
 protected:
  static constexpr std::chrono::seconds lease{12};

  BillingExample() { billing::create_tables(database.address()); }

  Billing start_instance() {
    memcachedlock::ClientOptions options{.restart_window = lease, .tls = certificates.of_client()};
    options.connect_timeout = options.operation_timeout = 300ms;
    const auto provider = [this](const std::string& id, long /*cents*/) {
      if (id == "declined once" && !was_declined.exchange(true)) throw std::runtime_error(id);
      EXPECT_LE(++provider_calls, Billing::provider_slots);
      std::this_thread::sleep_for(100ms);
      --provider_calls;
    };
    const std::string list =
        servers[0].address() + "," + servers[1].address() + "," + servers[2].address();
    return {memcachedlock::MemcachedClient(list, options),
            database.address() + ' ' + billing::database_settings, provider, lease};
  }

  /// Offers each account four charges, of which three fit into its credit limit.
  void send_charges(const std::stop_token& stop, Billing& instance) {
    while (!stop.stop_requested()) {
      const int number = next_charge++;
      int status = 0;
      EXPECT_TRUE(eventually([&] {
        status =
            instance.charge(std::to_string(number), number / 4, Billing::credit_limit_cents / 3);
        return status != 429 && status != 503;
      }));
      accepted += status / 100 == 2 ? 1 : 0;
    }
  }
  [[nodiscard]] bool makes_progress() const {
    return eventually([this, goal = accepted + 30] { return accepted >= goal; });
  }
  [[nodiscard]] int count(const std::string& rows) const {
    pqxx::connection connection(database.address());
    return pqxx::nontransaction(connection).exec("SELECT count(*) FROM " + rows)[0][0].as<int>();
  }

  const Certificates certificates;
  std::array<LocalServer, 3> servers{LocalServer(certificates.arguments()),
                                     LocalServer(certificates.arguments()),
                                     LocalServer(certificates.arguments())};
  const LocalPostgres database;
  std::atomic<unsigned> provider_calls = 0;
  std::atomic<bool> was_declined = false;
  std::atomic<int> next_charge = 0;
  std::atomic<int> accepted = 0;
};

TEST_F(BillingExample, RejectsBadIdsAndAmounts) {
  Billing instance = start_instance();
  for (const std::string& id :
       {std::string("a\0b", 3), std::string(), std::string("\xff"), std::string(256, 'x')})
    EXPECT_EQ(instance.charge(id, 1, 1), 400);
  EXPECT_EQ(instance.charge("order", 1, 0), 400);
  EXPECT_EQ(instance.charge("order", 1, std::numeric_limits<long>::max()), 400);
}

TEST_F(BillingExample, OutlastsASlowStatementAndAReadOnlyConnection) {
  Billing instance = start_instance();
  pqxx::connection connection(database.address());
  pqxx::nontransaction sql(connection);
  const auto charges = [&](const char* id) {
    return eventually([&] { return instance.charge(id, 1, 1) == 200; });
  };
  const auto on_insert = [&](const std::string& statement) {
    sql.exec("CREATE OR REPLACE FUNCTION fault() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN " +
             statement + "; RETURN NEW; END $$");
  };
  // Like a demoted primary, the connection stays open but rejects all later writes.
  on_insert("SET default_transaction_read_only = on");
  sql.exec("CREATE TRIGGER fault BEFORE INSERT ON charges FOR EACH ROW EXECUTE FUNCTION fault()");
  EXPECT_TRUE(eventually([&] { return instance.charge("first", 1, 1) == 202; }));
  on_insert("NULL");
  EXPECT_TRUE(charges("first"));

  on_insert("PERFORM pg_sleep(30)");
  EXPECT_EQ(instance.charge("slow", 1, 1), 503);
}

TEST_F(BillingExample, StartsWhileAVacuumHoldsItsTable) {
  // Like an autovacuum, this gives up its lock shortly after another statement has waited for 1 s.
  const std::jthread vacuum([this] {
    pqxx::connection connection(database.address());
    pqxx::nontransaction(connection)
        .exec(
            "DO $$ BEGIN LOCK charges IN SHARE UPDATE EXCLUSIVE MODE;"
            " WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM "
            "pg_sleep(0.01); END LOOP;"
            " PERFORM pg_sleep(1.2); END $$");
  });
  pqxx::connection connection(database.address());
  EXPECT_TRUE(eventually([&] {
    return !pqxx::nontransaction(connection)
                .exec(
                    "SELECT 1 FROM pg_locks WHERE relation = 'charges'::regclass"
                    " AND mode = 'ShareUpdateExclusiveLock'")
                .empty();
  }));
  EXPECT_NO_THROW(billing::create_tables(database.address()));
}

TEST_F(BillingExample, HasSettingsThatEndAQueryOnASilentConnection) {
  const LocalPgBouncer tcp_front(database, "");  // The database itself has only a Unix socket.
  pqxx::connection connection(tcp_front.address() + ' ' + billing::database_settings);
  sock_filter drop{BPF_RET | BPF_K, 0, 0, 0};
  const sock_fprog filter{1, &drop};
  ASSERT_EQ(setsockopt(connection.sock(), SOL_SOCKET, SO_ATTACH_FILTER, &filter, sizeof filter), 0);

  // Without the settings, the query blocks for about 15 minutes.
  const auto began = std::chrono::steady_clock::now();
  EXPECT_THROW(pqxx::nontransaction(connection).exec("SELECT 1"), pqxx::failure);
  EXPECT_LT(std::chrono::steady_clock::now() - began, 1min);
}

TEST_F(BillingExample, KeepsItsLimitsAndItsLeaderThroughARestartAndAFreeze) {
  std::array instances{start_instance(), start_instance()};
  const auto is_leading = [](const Billing& instance) {
    return instance.leader_status().state == memcachedlock::WorkerState::leading;
  };
  EXPECT_FALSE(instances[0].is_ready());
  ASSERT_TRUE(eventually([&] {
    return std::ranges::all_of(instances, &Billing::is_ready) &&
           std::ranges::any_of(instances, is_leading);
  }));
  const Billing& leader = *std::ranges::find_if(instances, is_leading);
  const auto failures = leader.leader_status().failures;
  EXPECT_EQ(instances[0].charge("refund", 0, -1), 400);
  EXPECT_TRUE(eventually(
      [&] { return instances[0].charge("declined once", -1, 1) == 202 && was_declined; }));
  EXPECT_TRUE(eventually([&] { return instances[0].charge("declined once", -1, 2) == 409; }));
  EXPECT_TRUE(eventually([&] { return instances[0].charge("declined once", -2, 1) == 409; }));

  std::vector<std::jthread> threads;
  for (std::size_t number = 0; number < 8; ++number)
    threads.emplace_back(
        [&, number](const std::stop_token& stop) { send_charges(stop, instances.at(number % 2)); });
  std::this_thread::sleep_for(8s);  // The third server's restart guard can end later.
  servers[0].stop();
  EXPECT_TRUE(makes_progress());
  servers[0].start();
  std::this_thread::sleep_for(lease + 8s);
  servers[1].pause();
  EXPECT_TRUE(makes_progress());
  servers[1].resume();
  EXPECT_TRUE(makes_progress());
  threads.clear();

  EXPECT_EQ(accepted, next_charge - next_charge / 4);
  EXPECT_EQ(count("charges"), accepted + 1);
  EXPECT_TRUE(eventually([&] { return count("charges WHERE NOT paid") == 0; }));
  EXPECT_TRUE(is_leading(leader));
  EXPECT_EQ(leader.leader_status().failures, failures);
}

}  // namespace
