// Outer transactions and a job that were written for version 1.1.0. This file is never edited to
// fit a change of the library.
#include <malloc.h>

#include <memcachedlock/memcachedlock.hpp>
#include <memcachedlock/testing.hpp>
#include <memcachedlock/transaction.hpp>
#include <string>

#include "../d3d1db5/check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

namespace {

struct Conflict {};

struct Store {
  explicit Store(int& counter) : commits(&counter) {}
  void commit() const { ++*commits; }
  void abort() const {}
  int* commits;
};
using Work = LockedTransaction<Store, Conflict>;

void write_row(const MemcachedClient& client, Work& work, const std::string& key,
               std::chrono::milliseconds max_wait = 0ms) {
  ZLockOptions options{.max_wait = max_wait, .transaction = Transaction::outside};
  options.until_transaction_ends = [&](DeferredRelease lock) { work.keep(std::move(lock)); };
  with_zlock<Conflict>(
      client, key, [] {}, options)();
}

void skip_busy_keys(const MemcachedClient& client) {
  LockSet busy(client, {"b", "c"}, {.owner = OwnerId::unique()});
  busy.lock();
  int commits = 0;
  run_transaction<Work>(commits, [&](Work& work) {
    std::string skipped;
    for (const char* const key : {"a", "b", "c", "d"}) {
      if (throws<TimedOut>([&] { write_row(client, work, key, 50ms); })) skipped += key;
    }
    CHECK(skipped == "bc");
  });
  CHECK(commits == 1);
}

void try_again_within_an_attempt(const MemcachedClient& client) {
  Lock busy(client, "f", {.timeout = 3s, .owner = OwnerId::unique()});
  int commits = 0;
  const auto body = [&](Work& work) {
    write_row(client, work, "e");
    busy.lock();
    if (throws<Conflict>([&] { write_row(client, work, "f"); })) write_row(client, work, "f");
  };
  run_transaction<Work>(commits, body, 1);
  CHECK(commits == 1);
}

void write_many_rows_under_one_key(const MemcachedClient& client) {
  const auto write =
      with_zlock<Conflict>(client, "g", [] {}, {.transaction = Transaction::outside});
  const auto heap = [] { return mallinfo2().uordblks + mallinfo2().hblkhd; };
  int commits = 0;
  run_transaction<Work>(commits, [&](Work& work) {
    write_row(client, work, "g");
    const std::size_t before = heap();
    for (int left = 20'000; left > 0; --left) write();
    CHECK(heap() < before + 2'000'000);
  });
}

/// The time limit of this test is shorter than the lease.
void exit_after_the_server() {
  testing::Server server;
  Lock job(MemcachedClient(server.address()), "job", {.timeout = 10min, .at_least = 1h});
  job.lock();
  server.stop();
  CHECK(job.release() == Release::unavailable);
}

}  // namespace

int main() {
  const auto client = MemcachedClient::from_environment();
  skip_busy_keys(client);
  try_again_within_an_attempt(client);
  write_many_rows_under_one_key(client);
  exit_after_the_server();
}
