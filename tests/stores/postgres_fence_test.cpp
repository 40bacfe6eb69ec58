// fence() in one PostgreSQL statement, compared with the statements per row that SQLite and
// versions up to 1.11.1 use.
#include <gtest/gtest.h>

#include <array>
#include <atomic>
#include <functional>
#include <map>
#include <memory>
#include <random>
#include <string>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/postgres.hpp"
#include "memcachedlock/testing.hpp"
#include "stores/majority_subset.hpp"
#include "support/local_postgres.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"

namespace postgres_fence_test {
namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;
using Tokens = std::map<std::string, mcl::FencingToken>;

class FenceStatement : public testing::Test {
 protected:
  static void SetUpTestSuite() { database = std::make_unique<LocalPostgres>(); }
  static void TearDownTestSuite() { database.reset(); }
  static inline std::unique_ptr<LocalPostgres> database;

  FenceStatement() { create_tables(connection); }

  /// Creates a fence table in the default schema, and one in the schema `by_row`.
  static void create_tables(pqxx::connection& in) {
    pqxx::work work(in);
    work.exec(
        "SET LOCAL client_min_messages = error; DROP TABLE IF EXISTS memcachedlock_fence;"
        "DROP SCHEMA IF EXISTS by_row CASCADE; CREATE SCHEMA by_row");
    mcl::create_fence_table(work);
    mcl::create_fence_table(work, {.schema = "by_row"});
    work.commit();
  }

  /// Returns the lease of a set that has been released, which keeps its tokens.
  [[nodiscard]] mcl::Lease lease_of(const std::vector<std::string>& keys,
                                    const mcl::LockOptions& options = {}) const {
    mcl::LockSet set(client, keys, options);
    const std::lock_guard held(set);
    return set.lease();
  }

  static auto table_in(pqxx::transaction_base& work, const std::string& schema = {}) {
    return mcl::detail::FenceTable(mcl::detail::PostgresFenceRows(&work), {.schema = schema});
  }
  static void fence_by_row(pqxx::transaction_base& work, const Tokens& tokens,
                           const mcl::Lease& lease, const std::string& schema = {}) {
    for (const auto& [name, token] : tokens) table_in(work, schema).fence(name, token, &lease);
  }

  /// Commits `write` and returns "", or returns the key and message of its error.
  static std::string outcome_of(pqxx::connection& in,
                                const std::function<void(pqxx::transaction_base&)>& write) try {
    pqxx::transaction<pqxx::serializable> work(in);
    write(work);
    work.commit();
    return {};
  } catch (const mcl::Error& error) {
    return error.key() + ": " + error.what();
  }

  static std::string rows_of(pqxx::connection& in, const std::string& schema) {
    return pqxx::nontransaction(in)
        .exec(
            "SELECT coalesce(string_agg(encode(convert_to(key, getdatabaseencoding()), 'hex') ||"
            " '=' || token, ' ' ORDER BY key), '') FROM " +
            schema + ".memcachedlock_fence")[0][0]
        .as<std::string>();
  }

  void compare_random_histories(const std::string& address, unsigned seed_count) const {
    const std::string long_key(600, 'x');
    const std::vector<std::string> keys{"a",
                                        "Z",
                                        "^1^a",
                                        "^2^a",
                                        "NULL",
                                        "{a,\"b\"}",
                                        "it's; --",
                                        "$1",
                                        "back\\slash",
                                        "\\x41",
                                        "\\lock:a\\in:",
                                        "caf\xc3\xa9",
                                        "\xe2\x82\xac",
                                        "\xff\xfe",
                                        std::string("nul\0byte", 8),
                                        "two\nlines",
                                        long_key,
                                        std::string(3'000, 'y'),
                                        mcl::detail::database_key(long_key)};
    const std::array leases{lease_of({"a"}), lease_of({"a"}, {.scope = "it's"})};
    pqxx::connection in(address);
    int stale_count = 0;
    for (unsigned seed = 1; seed <= seed_count; ++seed) {
      create_tables(in);
      std::mt19937 random(seed);
      for (unsigned step = 0; step < 25; ++step) {
        SCOPED_TRACE("seed " + std::to_string(seed) + ", step " + std::to_string(step));
        // Tokens mostly rise. Some are missing, equal, or the first of their epoch.
        Tokens tokens;
        for (auto count = 1 + random() % 8; count > 0; --count) {
          const auto number = step + 4 + random() % 5;
          const bool is_missing = random() % 8 == 0;
          tokens[keys[random() % keys.size()]] =
              is_missing ? mcl::FencingToken{} : mcl::FencingToken{number / 4, number % 4};
        }
        const mcl::Lease& lease = leases.at(random() % leases.size());
        const bool has_lease = random() % 4 != 0;
        const auto write = [&](pqxx::transaction_base& work, const std::string& schema) {
          if (!has_lease)
            return table_in(work, schema).fence(tokens.begin()->first, tokens.begin()->second);
          if (schema == "by_row") return fence_by_row(work, tokens, lease, schema);
          table_in(work, schema).fence_tokens(tokens, lease);
        };

        const std::string expected = outcome_of(in, [&](auto& work) { write(work, "by_row"); });
        ASSERT_EQ(outcome_of(in, [&](auto& work) { write(work, "public"); }), expected);
        ASSERT_EQ(rows_of(in, "public"), rows_of(in, "by_row"));
        stale_count += expected.empty() ? 0 : 1;
      }
    }
    EXPECT_GT(stale_count, 0);
  }

  std::array<mcl::testing::Server, 3> servers;
  const mcl::MemcachedClient client = patient_client(
      servers[0].address() + "," + servers[1].address() + "," + servers[2].address(), {});
  pqxx::connection connection{database->address()};
};

TEST_F(FenceStatement, HasTheRowsAndErrorsOfTheStatementsPerRow) {
  compare_random_histories(database->address(), 30);
}

TEST_F(FenceStatement, HasThemInADatabaseWithAnotherEncoding) {
  pqxx::nontransaction(connection)
      .exec("CREATE DATABASE latin ENCODING LATIN1 LOCALE 'C' TEMPLATE template0");
  compare_random_histories(database->address() + " dbname=latin", 5);
}

TEST_F(FenceStatement, HasThemBehindAPooler) {
  const LocalPgBouncer pooler(*database, "pool_mode = transaction");
  compare_random_histories(pooler.address(), 5);
}

TEST_F(FenceStatement, IsOneStatementThatTakesNoPredicateLock) {
  pqxx::transaction<pqxx::serializable> work(connection);
  work.exec(
      "CREATE TEMPORARY SEQUENCE statements;"
      "CREATE FUNCTION pg_temp.count_one() RETURNS trigger LANGUAGE plpgsql AS"
      " $$ BEGIN PERFORM nextval('statements'); RETURN NULL; END $$;"
      "CREATE TRIGGER counter BEFORE INSERT ON memcachedlock_fence EXECUTE FUNCTION "
      "pg_temp.count_one()");
  mcl::fence(work, mcl::Lease());
  for (int holder = 0; holder < 2; ++holder)
    mcl::fence(work, lease_of({"a", "b", "caf\xc3\xa9"}, {.majority = true}));
  EXPECT_EQ(work.exec("SELECT currval('statements')")[0][0].as<int>(), 2);
  EXPECT_TRUE(
      work.exec("SELECT 1 FROM pg_locks WHERE mode = 'SIReadLock' AND locktype <> 'tuple'"
                " AND pid = pg_backend_pid() AND relation = 'memcachedlock_fence'::regclass")
          .empty());
}

TEST_F(FenceStatement, RejectsTheTokensThatAreNotNumbers) {
  const mcl::Lease lease = lease_of({"a"});
  pqxx::work work(connection);
  EXPECT_THROW(table_in(work).fence_tokens({{"a", mcl::FencingToken::refused()}}, lease),
               mcl::LeaseLost);
  EXPECT_THROW(table_in(work).fence_tokens({{"a", mcl::FencingToken::unsupported()}}, lease),
               mcl::InvalidOption);
}

TEST_F(FenceStatement, CoversEveryReplicaOfSomeKeysOfAMajoritySet) {
  check_fence_of_majority_subset(
      [&](const std::vector<std::string>& keys, const mcl::Lease& lease) {
        pqxx::work work(connection);
        mcl::fence(work, keys, lease);
        work.commit();
      });
}

// A deadlock would end a thread with an exception, and a missed token would lose an update.
TEST_F(FenceStatement, ExcludesConcurrentWritersOfBothKindsWithoutADeadlock) {
  pqxx::nontransaction(connection)
      .exec(
          "DROP TABLE IF EXISTS last_writer; CREATE TABLE last_writer AS"
          " SELECT id, 0 AS number FROM generate_series(0, 7) id");
  const mcl::Lease lease = lease_of({"a"});
  std::atomic<unsigned> last_number = 0;
  std::atomic<int> commits = 0;
  const auto write_many = [&](unsigned seed) {
    const std::array<std::string, 8> names{"A", "Z", "^1^A", "^2^z", "a", "z", "\xc3\xa9", "\\"};
    std::mt19937 random(seed);
    pqxx::connection own(database->address());
    for (int round = 0; round < 100; ++round) try {
        const unsigned number = ++last_number;
        Tokens tokens;
        std::string ids = "-1";
        for (std::size_t id = 0; id < names.size(); ++id) {
          if (random() % 2 == 0) continue;
          tokens[names.at(id)] = {1, number};
          ids += "," + std::to_string(id);
        }
        pqxx::work work(own);
        seed % 2 == 0 ? table_in(work).fence_tokens(tokens, lease)
                      : fence_by_row(work, tokens, lease);
        const auto updated =
            work.exec("UPDATE last_writer SET number = " + std::to_string(number) +
                      " WHERE id IN (" + ids + ") AND number < " + std::to_string(number));
        EXPECT_EQ(static_cast<std::size_t>(updated.affected_rows()), tokens.size());
        work.commit();
        ++commits;
      } catch (const mcl::LeaseLost&) {
        // A writer with a higher token came first.
      }
  };
  std::vector<std::jthread> threads;
  for (unsigned seed = 1; seed <= 4; ++seed) threads.emplace_back(write_many, seed);
  threads.clear();
  EXPECT_GT(commits, 0);
}

TEST_F(FenceStatement, RejectsALockThatIsNotHeld) {
  const mcl::LockSet set(client, {"a", "b"});
  pqxx::work work(connection);
  EXPECT_THROW(mcl::fence(work, set.lease()), mcl::FenceRejected);
}

class UnlockedFence : public FenceStatement {
 protected:
  UnlockedFence() { stopped_server.stop(); }

  /// Returns the lease of a lock that has failed open.
  template <class AnyLock, class Keys>
  [[nodiscard]] mcl::Lease unlocked_lease(const Keys& keys) const {
    AnyLock lock(mcl::MemcachedClient(stopped_server.address()), keys,
                 {.on_unavailable = mcl::OnUnavailable::proceed});
    const std::lock_guard held(lock);
    return lock.lease();
  }

  /// Returns whether a writer of `row` has to wait for a transaction that has called `fence`.
  template <class Work = pqxx::work>
  bool blocks(const std::string& row, const std::function<void(pqxx::transaction_base&)>& fence) {
    Work work(connection);
    fence(work);
    pqxx::connection other_connection(database->address());
    pqxx::work other(other_connection);
    other.exec("SET LOCAL lock_timeout = '200ms'");
    try {
      mcl::fence(other, row, {~0ULL, 0});
    } catch (const pqxx::sql_error& error) {
      return error.sqlstate() == "55P03";  // lock_not_available
    }
    return false;
  }

  mcl::testing::Server stopped_server;
};

TEST_F(UnlockedFence, LocksItsRowInEveryForm) {
  const mcl::Lease one = unlocked_lease<mcl::Lock>("a");
  const mcl::Lease set = unlocked_lease<mcl::LockSet>(std::vector<std::string>{"a", "b"});
  for (int round = 0; round < 2; ++round) {  // The rows exist only in the second round.
    EXPECT_TRUE(blocks("a", [&](auto& work) { mcl::fence(work, one); }));
    EXPECT_TRUE(blocks("a", [&](auto& work) { mcl::fence(work, "a", one.fencing_token()); }));
    EXPECT_TRUE(blocks("b", [&](auto& work) { mcl::fence(work, set); }));
    EXPECT_TRUE(blocks("b", [&](auto& work) { mcl::fence(work, std::array{"b"}, set); }));
    EXPECT_FALSE(blocks("a", [&](auto& work) { mcl::fence(work, std::array{"b"}, set); }));
    EXPECT_EQ(outcome_of(connection, [&](auto& work) { mcl::fence(work, lease_of({"a", "b"})); }),
              "");
  }
}

TEST_F(UnlockedFence, LocksNoRowOfAMissingReplica) {
  const mcl::Lease lease = lease_of({"a"}, {.majority = true});
  Tokens tokens = lease.fencing_tokens();
  tokens.at("a") = {};
  EXPECT_FALSE(blocks("a", [&](auto& work) { table_in(work).fence_tokens(tokens, lease); }));
}

TEST_F(UnlockedFence, LocksTheRowsOfASetInOrder) {
  // The row of the locked key "a" must be locked before the wait for "b" begins.
  const mcl::Lease lease = lease_of({"a", "b"});
  const Tokens tokens{{"a", lease.fencing_token("a")}, {"b", {}}};
  pqxx::connection first_connection(database->address());
  pqxx::work first(first_connection);
  mcl::fence(first, "a", lease.fencing_token("a"));
  const std::jthread second([&] {
    pqxx::connection second_connection(database->address());
    pqxx::work work(second_connection);
    EXPECT_NO_THROW(table_in(work).fence_tokens(tokens, lease));
  });
  EXPECT_TRUE(eventually([&] {
    return !pqxx::nontransaction(connection).exec("SELECT FROM pg_locks WHERE NOT granted").empty();
  }));
  EXPECT_NO_THROW(mcl::fence(first, "b", lease.fencing_token("b")));
  first.abort();
}

TEST_F(UnlockedFence, ChangesNoToken) {
  const auto fence_unlocked = [&] {
    pqxx::work work(connection);
    mcl::fence(work, unlocked_lease<mcl::Lock>("a"));
    work.commit();
  };
  const mcl::Lease earlier = lease_of({"a"});
  const mcl::Lease later = lease_of({"a"});
  fence_unlocked();
  EXPECT_EQ(outcome_of(connection, [&](auto& work) { mcl::fence(work, later); }), "");
  const std::string rows = rows_of(connection, "public");
  fence_unlocked();
  EXPECT_EQ(rows_of(connection, "public"), rows);
  EXPECT_NE(outcome_of(connection, [&](auto& work) { mcl::fence(work, earlier); }), "");
}

TEST_F(UnlockedFence, NeedsNoPrivilegeAndNoTable) {
  for (const std::string privilege : {"SELECT", "INSERT", "UPDATE"}) {
    pqxx::work work(connection);
    work.exec("CREATE ROLE restricted; GRANT " + privilege +
              " ON memcachedlock_fence TO restricted; SET LOCAL ROLE restricted");
    EXPECT_NO_THROW(mcl::fence(work, "a", mcl::FencingToken{})) << privilege;
    EXPECT_NO_THROW(mcl::fence(work, "a", mcl::FencingToken{}, {.schema = "missing"}));
  }
}

TEST_F(UnlockedFence, LocksNothingAboveReadCommittedOrIfItIsReadOnly) {
  const auto fence = [](pqxx::transaction_base& work) {
    mcl::fence(work, "a", mcl::FencingToken{});
  };
  EXPECT_FALSE(blocks<pqxx::transaction<pqxx::repeatable_read>>("a", fence));
  EXPECT_FALSE(blocks<pqxx::transaction<pqxx::serializable>>("a", fence));
  EXPECT_FALSE(blocks<pqxx::read_transaction>("a", fence));
}

}  // namespace
}  // namespace postgres_fence_test
