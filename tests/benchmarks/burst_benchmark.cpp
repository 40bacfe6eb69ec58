// What a burst on one row of PostgreSQL does to the requests for the other rows. Two processes each
// answer all their requests with one pool of threads. A request reads a row, computes, and writes
// it. All sides get the same requests, and run one after the other.
//
//   burst_benchmark FILE
//       Prints what became of the requests that arrived during the burst. Writes the times of those
//       for the other rows to FILE as JSON, for each half second.
//
// Exits with 1 if an update is lost or a process fails, and judges no timing.
#include <algorithm>
#include <array>
#include <atomic>
#include <chrono>
#include <cstdio>
#include <fstream>
#include <pqxx/pqxx>
#include <span>
#include <stdexcept>
#include <string>

#include "measure.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "requests.hpp"
#include "support/local_postgres.hpp"
#include "support/local_server.hpp"

namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;
using Conflict = pqxx::serialization_failure;

constexpr int burst_row = 0;
constexpr int other_rows = 1000;
constexpr int others_per_second = 30;  // to each process
constexpr int burst_per_second = 160;  // together about twice what one row can serve
const auto computing = brief ? 1ms : 5ms;
const auto warm_up = brief ? 0s : 1s;  // the threads open their connections
const auto before_burst = brief ? 20ms : 2s;
const auto burst_length = brief ? 40ms : 4s;
const auto whole_length = brief ? 80ms : 16s;
constexpr auto slice = 500ms;

enum class Method { no_lock, for_update, zlock };

struct Side {
  const char* name;
  Method method;
  bool is_limited = false;  ///< Whether it refuses calls beyond the handler's max_pending.
};
// Both locks run with and without the limit, to tell its effect from theirs.
constexpr std::array sides{Side{"no-lock", Method::no_lock}, Side{"for-update", Method::for_update},
                           Side{"for-update-limited", Method::for_update, true},
                           Side{"zlock", Method::zlock},
                           Side{"zlock-limited", Method::zlock, true}};

/// Answers the requests of one process, in the way of one side.
class Handler {
 public:
  Handler(const Side& side, const LocalPostgres& database, const LocalServer& server)
      : side_(side), database_(database.address()) {
    if (side.method != Method::zlock) return;

    mcl::ZLockOptions options = handler_settings.lock;
    if (!side.is_limited) options.max_pending = 0;
    mcl::ClientOptions client_options = handler_settings.client;
    client_options.restart_window = std::chrono::milliseconds(0);
    const mcl::MemcachedClient client(server.address(), client_options);
    const auto key = [](int row) { return "accounts/" + std::to_string(row); };
    const auto attempt = [this](int row) { write_optimistically(row); };
    write_locked_ = mcl::with_zlock<Conflict>(client, key, attempt, options);
  }

  int handle(int row) {
    if (side_.method == Method::for_update) return handle_for_update(row);
    if (side_.method == Method::zlock) return status_of<Conflict>([&] { write_locked_(row); });

    const auto attempt = [&] { write_optimistically(row); };
    return status_of<Conflict>([&] { retry_unlocked<Conflict>(attempt); });
  }

 private:
  /// PostgreSQL has no limit of the waiters for a row, but a service can count them itself.
  int handle_for_update(int row) {
    std::atomic<int>& pending = pending_.at(static_cast<std::size_t>(row));
    const bool is_excess = ++pending > handler_settings.lock.max_pending;
    const bool is_refused = is_excess && side_.is_limited;
    // At this level a waiter sees what the holder before it has written, so nothing conflicts.
    if (!is_refused) write<pqxx::read_committed>(row, " FOR UPDATE");
    --pending;
    return is_refused ? http::refused : http::ok;
  }

  void write_optimistically(int row) const { write<pqxx::repeatable_read>(row, ""); }

  template <pqxx::isolation_level level>
  void write(int row, const char* locking) const {
    const std::string where = " WHERE id = " + std::to_string(row);
    pqxx::transaction<level> work(connection());
    const pqxx::result found = work.exec("SELECT balance FROM accounts" + where + locking);
    compute_for(computing);
    work.exec("UPDATE accounts SET balance = " + std::to_string(found[0][0].as<long>() + 1) +
              where);
    work.commit();
  }

  /// Each thread has its own. Fewer would hinder FOR UPDATE, whose waiters occupy one each.
  pqxx::connection& connection() const {
    thread_local pqxx::connection own(database_);
    return own;
  }

  const Side side_;
  const std::string database_;
  mcl::LockedFunction<void(int)> write_locked_;
  std::array<std::atomic<int>, other_rows + 1> pending_{};
};

pqxx::result query(const LocalPostgres& database, const std::string& sql) {
  pqxx::connection connection(database.address());
  return pqxx::nontransaction(connection).exec(sql);
}

void check_balances(const LocalPostgres& database, std::span<const Schedule> schedules) {
  long served = 0;
  for (const Schedule& schedule : schedules) {
    served += std::ranges::count(schedule.requests(), http::ok, &Request::status);
  }
  const pqxx::result sum = query(database, "SELECT sum(balance) FROM accounts");
  if (sum[0][0].as<long>() != served) throw std::runtime_error("AN UPDATE WAS LOST");
}

void report(const LocalPostgres& database, const Side& side, std::ostream& json) {
  query(database, "TRUNCATE accounts; INSERT INTO accounts SELECT generate_series(0, " +
                      std::to_string(other_rows) + "), 0; ANALYZE accounts");
  const LocalServer server({"-M", "-F", "-t1"});
  const auto begin = Clock::now() + warm_up;
  const Stream others{begin - warm_up, warm_up + whole_length, others_per_second, 1, other_rows};
  const Stream burst{begin + before_burst, burst_length, burst_per_second, burst_row, burst_row};
  const std::array streams{others, burst};
  const std::array schedules{Schedule(streams, 1), Schedule(streams, 2)};

  run_processes(schedules, [&](const Schedule& schedule) {
    Handler handler(side, database, server);
    schedule.serve([&](const Request& request) { return handler.handle(request.row); });
  });
  check_balances(database, schedules);

  std::printf("%-19s %-7s", side.name, "others");
  print_outcome(outcome_of(others.part(burst.begin, burst.length), schedules));
  std::printf("%-19s %-7s", "", "burst");
  print_outcome(outcome_of(burst, schedules));

  for (auto time = 0ms; time < whole_length; time += slice) {
    const Outcome outcome = outcome_of(others.part(begin + time, slice), schedules);
    json << (time == 0ms ? "" : ",\n") << R"({"side": ")" << side.name << R"(", "second": )"
         << Seconds(time + slice / 2).count() << R"(, "median_ms": )" << outcome.median_ms
         << R"(, "longest_ms": )" << outcome.longest_ms << "}";
  }
}

}  // namespace

int main(int argc, char** argv) try {
  if (argc != 2) {
    std::fprintf(stderr, "usage: burst_benchmark FILE\n");
    return 2;
  }
  const LocalPostgres database;
  query(database, "CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL)");

  std::printf("%-19s %-7s%s\n", "side", "rows", outcome_heading);
  std::ofstream json(argv[1]);
  for (const Side& side : sides) {
    json << (&side == sides.data() ? "[\n" : ",\n");
    report(database, side, json);
  }
  json << "\n]\n";
} catch (const std::exception& error) {
  std::fprintf(stderr, "%s\n", error.what());
  return 1;
}
