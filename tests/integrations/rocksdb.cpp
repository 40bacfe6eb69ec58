// Writers of one key in RocksDB, which reports a conflict by its result. No write is lost, with or
// without memcached. The program makes the database `hits.rocksdb` in the current directory.
#include <rocksdb/utilities/optimistic_transaction_db.h>
#include <rocksdb/utilities/transaction.h>

#include <chrono>
#include <cstdio>
#include <memory>
#include <mutex>
#include <stdexcept>
#include <string>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"

using namespace std::chrono_literals;

namespace {

void check(const rocksdb::Status& status) {
  if (!status.ok()) throw std::runtime_error(status.ToString());
}

std::unique_ptr<rocksdb::OptimisticTransactionDB> open_database() {
  rocksdb::Options options;
  options.create_if_missing = true;
  rocksdb::OptimisticTransactionDB* database = nullptr;
  check(rocksdb::OptimisticTransactionDB::Open(options, "hits.rocksdb", &database));
  return std::unique_ptr<rocksdb::OptimisticTransactionDB>(database);
}

bool is_conflict(const rocksdb::Status& status) { return status.IsBusy() || status.IsTryAgain(); }

}  // namespace

int main() {
  const auto database = open_database();
  check(database->Put({}, "home", "0"));

  std::once_flag first_run;
  const auto key_fn = [](const std::string& page) { return "pages/" + page; };
  const auto add_hit = [&](const std::string& page) {
    const std::unique_ptr<rocksdb::Transaction> work(database->BeginTransaction({}));
    std::string hits;
    rocksdb::Status status = work->GetForUpdate({}, page, &hits);
    // In the first run, code that takes no lock writes in between.
    std::call_once(first_run, [&] { check(database->Put({}, page, "1000")); });
    std::this_thread::sleep_for(1ms);  // computes
    if (status.ok()) status = work->Put(page, std::to_string(std::stoi(hits) + 1));
    return status.ok() ? work->Commit() : status;
  };
  using Conflict = memcachedlock::ConflictResult<is_conflict>;
  const auto count_hit =
      memcachedlock::with_zlock<Conflict>(key_fn, add_hit, {.max_attempts = 100});

  std::vector<std::thread> writers(4);
  for (std::thread& writer : writers) {
    writer = std::thread([&] {
      for (int i = 0; i < 20; ++i) check(count_hit("home"));
    });
  }
  for (std::thread& writer : writers) writer.join();

  std::string hits;
  check(database->Get({}, "home", &hits));
  std::printf("%s hits\n", hits.c_str());
}

// Prints:
// 1080 hits
