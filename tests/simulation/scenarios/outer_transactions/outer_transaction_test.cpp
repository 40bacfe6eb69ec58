// Outer transactions that write the same rows in any order neither deadlock nor starve.
#include <deque>
#include <map>
#include <memcachedlock/transaction.hpp>

#include "scenario.hpp"
#include "support/lock_types.hpp"
#include "support/recorder.hpp"

namespace outer_transaction_test {
namespace {

class RowLocks;
using Rows = std::map<char, const RowLocks*>;

/// A transaction that keeps each row that it has written until its end, as PostgreSQL does.
class RowLocks {
 public:
  explicit RowLocks(Rows& rows) : rows_(rows) {}
  ~RowLocks() { abort(); }
  RowLocks(const RowLocks&) = delete;
  RowLocks& operator=(const RowLocks&) = delete;

  void write(char row) {
    sim::await([&] { return rows_.try_emplace(row, this).first->second == this; });
    sim::sleep(20ms);
  }
  void commit() { abort(); }
  void abort() {
    std::erase_if(rows_, [this](const auto& row) { return row.second == this; });
  }

 private:
  Rows& rows_;
};
using Work = mcl::LockedTransaction<RowLocks, Conflict>;

class OuterTransactions : public testing::Test {
 protected:
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return mcl::MemcachedClient(server.address());
  }
  /// Writes the rows one after the other, or each within the call for the one before.
  void write(const mcl::MemcachedClient& client, Work& work, const std::string& order) const {
    if (order.empty()) return;
    mcl::ZLockOptions own = options;
    own.until_transaction_ends = [&](auto lock) { work.keep(std::move(lock)); };
    const auto write_first = [&] {
      work->write(order.front());
      if (nests) write(client, work, order.substr(1));
    };
    mcl::with_zlock<Conflict>(client, order.substr(0, 1), write_first, own)();
    if (!nests) write(client, work, order.substr(1));
  }
  /// Allows one attempt for each row, and one that commits.
  void run(const mcl::MemcachedClient& client, const std::string& order) {
    std::size_t attempts = 0;
    mcl::run_transaction<Work>(rows, [&](Work& work) {
      EXPECT_LE(++attempts, order.size() + 1);
      write(client, work, order);
    });
  }
  static sim::Time time_crosswise(const std::function<void(const std::string&)>& request) {
    return sim::time_of([&] {
      const sim::Process one([&] { request("ab"); });
      const sim::Process other([&] { request("ba"); });
    });
  }

  const sim::Server server;
  Rows rows;
  mcl::ZLockOptions options{.transaction = mcl::Transaction::outside};
  bool nests = false;
};

TEST_F(OuterTransactions, InOppositeOrderBothCommit) {
  for (const bool nested : {false, true}) {
    nests = nested;
    options.max_wait = nested ? 1min : 0min;
    EXPECT_TRUE(sim::is_within(time_crosswise([&](const auto& order) { run(new_client(), order); }),
                               80ms, 200ms));
  }
}

TEST_F(OuterTransactions, ReportATimeoutOnlyIfTheyGiveUp) {
  const auto events = std::make_shared<Recorder>();
  const mcl::MemcachedClient client(server.address(), {.observer = events});
  for (const char* const order : {"b", "ab"}) {
    const sim::Process holder([&] { mcl::with_lock(new_client(), "b", [] { sim::sleep(1s); })(); });
    sim::sleep(100ms);
    EXPECT_FALSE(mcl::with_zlock<Conflict>(
                     client, "b", [] {}, options)
                     .try_call());
    run(client, order);
  }
  EXPECT_EQ(events->count(mcl::GiveUp::timed_out), 2);
  EXPECT_EQ(events->count(mcl::EventKind::contended), 4);
}

TEST_F(OuterTransactions, InALoopOfTheProgramBothCommit) {
  const auto request = [&](const std::string& order) {
    mcl::DeferredWaits waits;
    for (const auto client = new_client();; waits.wait()) {
      try {
        Work work(rows);
        write(client, work, order);
        return work.commit();
      } catch (const Conflict&) {  // the destructor has aborted it
      }
    }
  };
  EXPECT_TRUE(sim::is_within(time_crosswise(request), 80ms, 200ms));
}

TEST_F(OuterTransactions, NeedOneAttemptForEachRowHoweverBusy) {
  std::deque<sim::Process> processes;
  for (const char* const order : {"abcd", "dcba", "bd", "db", "ca", "a", "d"}) {
    processes.emplace_back([this, order] {
      const auto client = new_client();
      for (int count = 0; count < 15; ++count)
        EXPECT_TRUE(sim::is_within(sim::time_of([&] { run(client, order); }), 20ms, 3s));
    });
  }
}

TEST_F(OuterTransactions, GetTimedOutFromTheCallAndCanGoOn) {
  const auto client = new_client();
  mcl::Lock holder(client, "b");
  holder.lock();
  options.max_wait = 1s;
  const auto is_written = [&](Work& work) {
    try {
      write(client, work, "ab");
      return true;
    } catch (const mcl::TimedOut&) {
      return false;
    }
  };
  EXPECT_TRUE(sim::is_within(
      sim::time_of([&] { EXPECT_FALSE(mcl::run_transaction<Work>(rows, is_written)); }), 1s,
      1'100ms));
}

TEST_F(OuterTransactions, ThatSkipBusyKeysCommit) {
  const auto client = new_client();
  mcl::LockSet holder(client, {"b", "c", "d"});
  holder.lock();
  options.max_wait = 1s;
  for (const int max_attempts : {1, 2, 10}) {
    std::string written;
    const auto write_free_rows = [&](Work& work) {
      written.clear();
      for (const char* const row : {"a", "b", "c", "d", "e"}) {
        try {
          write(client, work, row);
          written += row;
        } catch (const mcl::TimedOut&) {  // the row is skipped
        }
      }
    };
    const auto commit = [&] { mcl::run_transaction<Work>(rows, write_free_rows, max_attempts); };
    EXPECT_TRUE(sim::is_within(sim::time_of(commit), 3s, 3'200ms));
    EXPECT_EQ(written, "ae");
  }
}

TEST_F(OuterTransactions, ThatSkipABusyKeyGetAContendedOne) {
  const auto client = new_client();
  mcl::Lock holder(client, "b");
  holder.lock();
  const sim::Process rival([&] {
    const auto write_a = mcl::with_lock(new_client(), "a", [] { sim::sleep(50ms); });
    for (sim::sleep(200ms); sim::now() < 10s; sim::sleep(1ms)) write_a();
  });

  options.max_wait = 1s;
  int attempts = 0;
  mcl::run_transaction<Work>(rows, [&](Work& work) {
    ++attempts;
    write(client, work, "a");
    try {
      write(client, work, "b");
    } catch (const mcl::TimedOut&) {  // the row is skipped
    }
  });
  EXPECT_LE(attempts, 3);
}

TEST_F(OuterTransactions, ThatSkipAKeyByAStopTokenCommit) {
  const auto client = new_client();
  mcl::Lock holder(client, "b");
  holder.lock();
  const auto is_cancelled = [&](Work& work) {
    write(client, work, "a");
    std::stop_source stop;
    std::thread([stop]() mutable {
      sim::sleep(100ms);
      stop.request_stop();
    }).detach();
    try {
      mcl::with_zlock<Conflict>(
          client, "b", [] {}, options)
          .with_stop(stop.get_token())();
      return false;
    } catch (const mcl::Cancelled&) {
      return true;
    }
  };
  for (const int max_attempts : {1, 2, 10})
    EXPECT_TRUE(mcl::run_transaction<Work>(rows, is_cancelled, max_attempts));
  sim::sleep(1s);
}

TEST_F(OuterTransactions, DeferTheirWaitsAgainAfterOneThatHasTimedOut) {
  const auto client = new_client();
  mcl::Lock holder(client, "b");
  holder.lock();
  options.max_wait = 1s;
  mcl::DeferredWaits waits;
  for (int transaction = 0; transaction < 2; ++transaction) {
    const auto attempt = [&] {
      waits.wait();
      Work work(rows);
      write(client, work, "ab");
    };
    EXPECT_THROW(attempt(), Conflict);
    EXPECT_THROW(attempt(), mcl::TimedOut);
  }
}

TEST_F(OuterTransactions, ThatCatchTheConflictGetTheLockAtTheirSecondTry) {
  const auto client = new_client();
  mcl::Lock holder(client, "b", {.timeout = 1s, .renew = false});
  holder.lock();
  int attempts = 0;
  mcl::run_transaction<Work>(rows, [&](Work& work) {
    ++attempts;
    EXPECT_THROW(write(client, work, "ab"), Conflict);
    write(client, work, "b");
  });
  EXPECT_EQ(attempts, 1);
}

TEST_F(OuterTransactions, ReserveNoKeyOfAnotherOwner) {
  const auto client = new_client();
  mcl::Lock holder(client, "c", {.timeout = 1s, .renew = false});
  holder.lock();
  const mcl::OwnerId request = mcl::OwnerId::unique();
  mcl::DeferredWaits waits;
  {
    Work work(rows);
    write(client, work, "a");
    options.owner = request;
    EXPECT_THROW(write(client, work, "bc"), Conflict);
  }

  waits.wait();
  EXPECT_TRUE(mcl::Lock(client, "a").try_lock());
  EXPECT_FALSE(mcl::Lock(client, "b").try_lock());
  EXPECT_TRUE(mcl::RLock(client, "c", {.owner = request}).try_lock());
}

TEST_F(OuterTransactions, LeaveOnlyTheAwaitedLockReservedAfterTheLastAttempt) {
  const auto client = new_client();
  mcl::Lock holder(client, "b", {.timeout = 1s, .renew = false});
  holder.lock();
  EXPECT_THROW(mcl::run_transaction<Work>(
                   rows, [&](Work& work) { write(client, work, "ab"); }, 1),
               Conflict);
  EXPECT_TRUE(mcl::Lock(client, "a").try_lock());
  EXPECT_FALSE(mcl::Lock(client, "b").try_lock());
  EXPECT_TRUE(mcl::RLock(client, "b").try_lock());
}

TEST_F(OuterTransactions, WaitInTheCallWithoutDeferredWaits) {
  const auto client = new_client();
  mcl::Lock holder(client, "b", {.timeout = 5s, .renew = false});
  holder.lock();
  Work work(rows);
  EXPECT_TRUE(sim::is_within(
      sim::time_of([&] { EXPECT_THROW(write(client, work, "ab"), Conflict); }), 5s, 5'200ms));
  EXPECT_NO_THROW(write(client, work, "b"));
}

}  // namespace
}  // namespace outer_transaction_test
