// A billing service that keeps working while one of three lock servers is down or restarting.
// MEMCACHEDLOCK_SERVERS and the TLS variables describe those servers, and variables such as PGHOST
// name the database.
//
// The service limits concurrent calls to a provider. A semaphore cannot use `majority`, so it polls
// four majority locks with try_lock() instead, without FIFO order. Each miss counts as a wait
// timeout, so exclude the scopes `provider` and `readiness` from the alert
// MemcachedlockWaitTimeouts.
#include <algorithm>
#include <chrono>
#include <condition_variable>
#include <cstdio>
#include <functional>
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

using namespace std::chrono_literals;

// Without these settings, a silent connection blocks its thread for many minutes after a failover.
// Behind PgBouncer, omit target_session_attrs and set the timeouts in pgbouncer.ini
// (handler/handler.hpp).
constexpr const char* database_settings =
    "connect_timeout=2 tcp_user_timeout=5000 keepalives_idle=2 keepalives_interval=1 "
    "target_session_attrs=read-write";

/// Share one instance among all threads of a process.
class Billing {
 public:
  /// Collects a charge, and must time out well within a lease. No fencing token protects this call,
  /// so the provider must treat the charge's id as an idempotency key.
  using Provider = std::function<void(const std::string& id, long cents)>;
  static constexpr unsigned provider_slots = 4;
  /// Limits the sum of all charges of an account, including those that have been paid.
  static constexpr long credit_limit_cents = 100'000;

  /// `database` is a connection string, which should include `database_settings`.
  Billing(const memcachedlock::MemcachedClient& client, const std::string& database,
          Provider provider, std::chrono::seconds lease = 60s)
      : client_(client), pool_(database, 16), provider_(std::move(provider)), lease_(lease) {}

  /// Call this until it succeeds before you accept requests, because new servers first have a
  /// restart guard. The lock is shared, so processes do not fail each other's checks.
  [[nodiscard]] bool is_ready() const try {
    return memcachedlock::Lock(client_, "ready", options("readiness")).try_lock_shared();
  } catch (const memcachedlock::Unavailable& error) {
    std::fprintf(stderr, "not ready: %s\n", error.what());
    return false;
  }
  [[nodiscard]] memcachedlock::WorkerStatus leader_status() const { return leader_.status(); }

  /// Returns an HTTP status, which is 400 for an invalid id or an amount that no account could be
  /// charged. After 429 or 503, retry with backoff and the same id, which is safe even if the
  /// commit has succeeded.
  int charge(const std::string& id, int account, long cents) try {
    if (!is_valid_id(id) || cents <= 0 || cents > credit_limit_cents) return 400;
    if (const int status = record(id, account, cents); status != 200) return status;
    return collect(id, cents, 500ms) ? 200 : 202;  // After 202, the leader collects the charge.
  } catch (const memcachedlock::Overloaded&) {
    return 429;
  } catch (const std::exception& error) {
    std::fprintf(stderr, "status 503: %s\n", error.what());
    return 503;
  }

 private:
  /// Accepts only ids that PostgreSQL stores unchanged. For example, libpq ends a string at a NUL
  /// byte, so a new charge could pass for a retry and escape the credit limit.
  static bool is_valid_id(const std::string& id) {
    const auto is_printable = [](char c) { return c >= ' ' && c <= '~'; };
    return !id.empty() && id.size() <= 255 && std::ranges::all_of(id, is_printable);
  }

  /// Calls `body` in a transaction that has timeouts. The body must commit its writes.
  template <class Body>
  std::invoke_result_t<Body, pqxx::work&> in_transaction(const Body& body) {
    ConnectionPool::Loan loan(pool_);
    try {
      pqxx::work work(loan.connection());
      // fence() locks a row, which a suspended writer must not keep beyond its lease.
      work.exec(
          "SET LOCAL idle_in_transaction_session_timeout = '5s'; SET LOCAL lock_timeout = '1s';"
          "SET LOCAL statement_timeout = '2s'");
      return body(work);
    } catch (const pqxx::failure& error) {
      // After any error but a lock timeout (55P03) or statement timeout (57014), the connections
      // may lead to a dead or demoted primary.
      const auto* const sql = dynamic_cast<const pqxx::sql_error*>(&error);
      if (sql == nullptr || (sql->sqlstate() != "55P03" && sql->sqlstate() != "57014"))
        loan.discard();
      throw;
    }
  }

  [[nodiscard]] memcachedlock::LockOptions options(const char* scope) const {
    return {.timeout = lease_,
            .scope = scope,
            .max_wait = 500ms,
            .max_hold = 2 * lease_,
            .majority = true};
  }

  /// Records the charge unless it exceeds the account's credit limit, and returns an HTTP status.
  int record(const std::string& id, int account, long cents) {
    auto account_options = options("accounts");
    account_options.max_pending = 8;
    memcachedlock::Lock lock(client_, std::to_string(account), account_options);
    const std::lock_guard guard(lock);

    return in_transaction([&](pqxx::work& work) {
      memcachedlock::fence(work, lock.lease());
      const std::string row =
          "(" + work.quote(id) + ", " + work.quote(account) + ", " + work.quote(cents) + ")";
      work.exec("INSERT INTO charges VALUES " + row + " ON CONFLICT DO NOTHING");
      if (work.exec("SELECT 1 FROM charges WHERE (id, account, cents) = " + row).empty())
        return 409;  // The id belongs to a different charge.
      const auto total =
          work.exec("SELECT sum(cents) FROM charges WHERE account = " + work.quote(account));
      if (total[0][0].as<long>(0) > credit_limit_cents) return 402;
      work.commit();
      return 200;
    });
  }

  /// Calls the provider under one of several majority keys, which form a semaphore that survives a
  /// restart. Returns false if all of them stay locked, or after an error.
  bool collect(const std::string& id, long cents, std::chrono::milliseconds max_wait) try {
    thread_local std::minstd_rand random(std::random_device{}());
    const auto deadline = std::chrono::steady_clock::now() + max_wait;
    for (auto slot = random(); std::chrono::steady_clock::now() < deadline; ++slot) {
      memcachedlock::Lock lock(client_, std::to_string(slot % provider_slots), options("provider"));
      if (std::unique_lock guard(lock, std::try_to_lock); guard) {
        provider_(id, cents);
        guard.unlock();
        in_transaction([&](pqxx::work& work) {
          work.exec("UPDATE charges SET paid = true WHERE id = " + work.quote(id));
          work.commit();
        });
        return true;
      }
      std::this_thread::sleep_for(5ms + 1ms * (random() % 30));  // Jitter separates competitors.
    }
    return false;
  } catch (const std::exception& error) {
    std::fprintf(stderr, "cannot collect: %s\n", error.what());
    return false;
  }

  pqxx::result overdue_charges() {
    return in_transaction([](pqxx::work& work) {
      return work.exec(
          "SELECT id, cents FROM charges WHERE NOT paid AND created < now() - interval '5 s' "
          "ORDER BY random() LIMIT 100");
    });
  }

  /// Runs in one process at a time, and collects the charges that requests have left unpaid.
  void lead(const std::stop_token& stop) {
    std::mutex mutex;
    std::unique_lock guard(mutex);
    std::condition_variable_any timer;
    while (!timer.wait_for(guard, stop, 1s, [&] { return stop.stop_requested(); })) {
      try {
        for (const auto& row : overdue_charges()) {
          // A charge that always fails must not delay the others, so the batch continues.
          if (!stop.stop_requested()) collect(row[0].c_str(), row[1].as<long>(), 1s);
        }
      } catch (const std::exception& error) {  // An uncaught error would end the leadership.
        std::fprintf(stderr, "cannot read charges: %s\n", error.what());
      }
    }
  }

  const memcachedlock::MemcachedClient client_;
  ConnectionPool pool_;
  const Provider provider_;
  const std::chrono::seconds lease_;
  // The worker comes last, because its thread uses the other members.
  const memcachedlock::LockedWorker leader_{client_,
                                            "collector",
                                            [this](const std::stop_token& stop) { lead(stop); },
                                            {.timeout = lease_, .majority = true}};
};

/// Run this once, when you deploy.
void create_tables(const std::string& database) {
  pqxx::connection connection(database);
  pqxx::work work(connection);
  // CREATE INDEX blocks all charges while it waits for its table lock. The timeout must exceed
  // deadlock_timeout (1 s), after which PostgreSQL cancels an autovacuum that holds that lock.
  work.exec("SET LOCAL lock_timeout = '3s'");
  memcachedlock::create_fence_table(work);
  work.exec(
      "CREATE TABLE IF NOT EXISTS charges (id text PRIMARY KEY, account int NOT NULL,"
      " cents bigint NOT NULL, paid boolean DEFAULT false, created timestamptz DEFAULT now());"
      "CREATE INDEX IF NOT EXISTS charges_by_account ON charges (account);"
      "CREATE INDEX IF NOT EXISTS unpaid_charges ON charges (created) WHERE NOT paid");
  work.commit();
}

int main() {
  create_tables(database_settings);
  auto options = memcachedlock::options_from_environment();
  options.connect_timeout = options.operation_timeout = 300ms;
  options.restart_window = 60s;  // the longest lease
  Billing billing(
      memcachedlock::MemcachedClient(memcachedlock::servers_from_environment(), options),
      database_settings,
      [](const std::string& id, long cents) { std::printf("%s: %ld cents\n", id.c_str(), cents); });
  while (!billing.is_ready()) std::this_thread::sleep_for(1s);
  std::printf("status %d\n", billing.charge("order-1", 7, 2'500));
}
