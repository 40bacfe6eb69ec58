// LockedWorker: another worker takes over in time, and the leader is asked to stop in time.
#include <condition_variable>
#include <mutex>
#include <set>
#include <stdexcept>

#include "scenario.hpp"
#include "support/recorder.hpp"

namespace worker_test {
namespace {

/// Works until it is asked to stop.
void work(const std::stop_token& stop) {
  std::mutex mutex;
  std::condition_variable_any never;
  std::unique_lock guard(mutex);
  never.wait(guard, stop, [] { return false; });
}

class Worker : public testing::Test {
 protected:
  /// Returns a client for another process.
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    return mcl::MemcachedClient(server.address());
  }
  /// Returns a function that works, and adds to `terms` when it begins.
  auto noted_work() {
    return [this](const std::stop_token& stop) {
      terms.push_back(sim::now());
      work(stop);
    };
  }

  sim::Server server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address(), {.observer = recorder}};
  std::vector<sim::Time> terms;
};

TEST_F(Worker, ReachesMaxHoldWithoutAWarning) {
  const mcl::LockedWorker worker(new_client(), "key", noted_work(), {.max_hold = 1min});
  sim::await([&] { return terms.size() == 3; });
  EXPECT_EQ(sim::standard_error(), "");
}

TEST_F(Worker, DoesNotBlameMaxHoldForAFailedRenewal) {
  const mcl::LockedWorker worker(new_client(), "key", work, {.max_hold = 1min});
  sim::sleep(25s);
  server.pause(20s);
  sim::sleep(16s);
  EXPECT_NE(sim::standard_error().find("not renewed in time"), std::string::npos);
}

TEST_F(Worker, OthersFindTheLeaderByItsNote) {
  const auto leaders_note = [&] { return mcl::inspect(client, "key").value().holders.at(0).note; };
  mcl::LockedWorker first(client, "key", work, {.note = "first:80"});
  sim::sleep(1s);
  const mcl::LockedWorker second(client, "key", work, {.note = "second:80"});
  sim::sleep(1s);
  EXPECT_EQ(leaders_note(), "first:80");
  first.step_down();
  sim::sleep(1s);
  EXPECT_EQ(leaders_note(), "second:80");
}

TEST_F(Worker, ShowsItsTokenAfterARenewalThoughOthersWait) {
  mcl::Lock leader(client, "key", {.renew = true});
  leader.lock();
  const sim::Process standby(
      [&] { EXPECT_FALSE(mcl::Lock(new_client(), "key").try_lock_for(1min)); });
  for (int renewals = 0; renewals < 4; ++renewals) {
    sim::sleep(11s);
    EXPECT_EQ(mcl::inspect(client, "key").value().token, leader.fencing_token());
  }
}

// A thread that gives up leaves its entry to the next thread, but not with another note.
TEST_F(Worker, ShowsNoNoteOfAThreadThatHasGivenUp) {
  const sim::Process holder([&] {
    mcl::Lock lock(new_client(), "key");
    const std::lock_guard held(lock);
    sim::sleep(5s);
  });
  sim::sleep(1s);
  const std::jthread impatient(
      [&] { EXPECT_FALSE(mcl::Lock(client, "key", {.note = "gone"}).try_lock_for(2s)); });
  sim::sleep(1s);
  const mcl::LockedWorker worker(client, "key", work, {.note = "leader"});
  sim::sleep(5s);
  EXPECT_EQ(mcl::inspect(client, "key").value().holders.at(0).note, "leader");
}

TEST_F(Worker, FailsUntilMemcachedAnswersAgain) {
  using State = mcl::WorkerState;
  const mcl::LockedWorker leader(client, "key", work, {.timeout = 6s});
  sim::sleep(1s);
  const mcl::LockedWorker other(new_client(), "key", work, {.timeout = 6s});
  sim::sleep(1s);
  EXPECT_EQ(leader.status().state, State::leading);
  EXPECT_EQ(other.status().state, State::waiting);
  EXPECT_EQ(other.status().last_error, "");
  server.pause();
  sim::sleep(20s);
  for (int look = 0; look < 50; ++look) {
    EXPECT_EQ(leader.status().state, State::failing);
    EXPECT_EQ(other.status().state, State::failing);
    sim::sleep(130ms);
  }
  server.resume();
  sim::sleep(20s);
  EXPECT_EQ((std::set{leader.status().state, other.status().state}),
            (std::set{State::leading, State::waiting}));
  EXPECT_NE(other.status().last_error.find(server.address()), std::string::npos);
}

TEST_F(Worker, CountsItsFailuresAndNamesMaxHold) {
  const mcl::LockedWorker worker(client, "key", work, {.timeout = 3s, .max_hold = 10s});
  sim::sleep(25s);
  EXPECT_EQ(worker.status().state, mcl::WorkerState::leading);
  EXPECT_EQ(worker.status().failures, 2U);
  EXPECT_EQ(worker.status().last_error, "WorkerOptions::max_hold was reached");
}

TEST_F(Worker, FailsWithAWrongServerListOrAFunctionThatThrows) {
  const mcl::LockedWorker throwing(
      client, "key", [](const std::stop_token&) { throw std::runtime_error("no disk"); });
  sim::sleep(500ms);
  EXPECT_EQ(throwing.status().state, mcl::WorkerState::failing);
  EXPECT_EQ(throwing.status().last_error, "the worker function threw: no disk");
  const sim::Server second;
  const mcl::LockedWorker astray(mcl::MemcachedClient(server.address() + "," + second.address()),
                                 "other", work);
  sim::sleep(5s);
  EXPECT_EQ(astray.status().state, mcl::WorkerState::failing);
  EXPECT_NE(astray.status().last_error, "");
}

TEST_F(Worker, ALeaderThatIsKilledIsFollowed) {
  const sim::Process leader([&] {
    const mcl::LockedWorker worker(new_client(), "key", work);
    sim::sleep(1h);
  });
  sim::sleep(1s);
  const mcl::LockedWorker next(client, "key", noted_work());
  sim::sleep(44s);
  leader.kill();  // its last renewal was after 40 s
  sim::sleep(30s);
  EXPECT_TRUE(next.is_leader());
  ASSERT_EQ(terms.size(), 1U);
  EXPECT_TRUE(sim::is_within(terms[0], 70s, 74'500ms));
}

TEST_F(Worker, ItRunsAgainAfterItsEndAndAfterAnError) {
  const mcl::LockedWorker worker(client, "key", [&](const mcl::Lease& lease) {
    EXPECT_TRUE(lease.owns_lock());
    terms.push_back(sim::now());
    if (terms.size() % 2 == 0) throw std::runtime_error("it is tired");
    if (terms.size() % 3 == 0) throw 1;
  });
  sim::sleep(5'500ms);
  ASSERT_EQ(terms.size(), 6U);
  for (std::size_t i = 1; i < terms.size(); ++i) {
    EXPECT_TRUE(sim::is_within(terms[i] - terms[i - 1], 1s, 1'010ms));
  }
}

TEST_F(Worker, IsAskedToStopWhileItsLeaseLasts) {
  std::vector<sim::Time> left;
  const mcl::LockedWorker worker(client, "key",
                                 [&](const mcl::Lease& lease, const std::stop_token& stop) {
                                   work(stop);
                                   left.emplace_back(lease.remaining());
                                 },
                                 {.margin = 12s});
  sim::sleep(1s);
  server.pause(18s);
  sim::sleep(17'100ms);
  ASSERT_EQ(left.size(), 1U);
  EXPECT_TRUE(sim::is_within(left[0], 11'990ms, 12'001ms));
  sim::sleep(4s);
  EXPECT_TRUE(worker.is_leader());
  EXPECT_EQ(recorder->count(mcl::EventKind::leading), 2);
}

TEST_F(Worker, GoesOnAfterARestartOfMemcached) {
  const mcl::LockedWorker worker(client, "key", noted_work());
  sim::await([&] { return worker.is_leader(); });
  server.stop();
  sim::sleep(19'990ms);
  EXPECT_TRUE(worker.is_leader());
  sim::sleep(20ms);  // a third of the lease is left
  EXPECT_FALSE(worker.is_leader());
  sim::sleep(sim::between(1s, 1min));
  server.start();
  const sim::Time started = sim::now();
  sim::sleep(32s);
  EXPECT_TRUE(worker.is_leader());
  ASSERT_EQ(terms.size(), 2U);
  EXPECT_TRUE(sim::is_within(terms[1] - started, 30s, 31'100ms));  // the guard, and a pause
}

TEST_F(Worker, WaitsForMemcachedFromTheBeginning) {
  server.stop();
  const mcl::LockedWorker worker(client, "key", work);
  sim::sleep(9'500ms);
  EXPECT_EQ(recorder->count(mcl::EventKind::unavailable), 10);
  server.start();
  sim::sleep(31s);  // its next try, and the guard at a server that has just started
  EXPECT_TRUE(worker.is_leader());
}

// Fault: a waiter that was notified has a lease of only 2 s until it confirms. Promise: a new
// leader has its whole lease before its function begins.
TEST_F(Worker, ANewLeaderOfAnotherProcessStays) {
  const sim::Process other([&] {
    mcl::Lock first(new_client(), "key");
    first.lock();
    sim::sleep(5s - sim::now());
    EXPECT_EQ(first.release(), mcl::Release::released);
  });
  sim::sleep(1s);
  const mcl::LockedWorker worker(client, "key",
                                 [&](const mcl::Lease& lease, const std::stop_token& stop) {
                                   EXPECT_TRUE(sim::is_within(sim::now(), 5s, 5'010ms));
                                   EXPECT_TRUE(sim::is_within(lease.remaining(), 29'990ms, 30s));
                                   work(stop);
                                 });
  sim::sleep(1min);
  EXPECT_TRUE(worker.is_leader());
  EXPECT_EQ(recorder->count(mcl::EventKind::stepped_down), 0);
}

// Fault: a new leader has not confirmed its lease yet, and its margin is longer than that lease.
// Promise: it is not asked to stop while memcached is well.
TEST_F(Worker, WithAWideMarginLeadsAsLongAsOthers) {
  const auto take_turns = [&] {
    int done = 0;
    const auto lead = [&](const std::stop_token& stop) {
      sim::sleep(3s);
      if (!stop.stop_requested()) ++done;
    };
    const mcl::LockedWorker worker(new_client(), "key", lead, {.margin = 15s});
    sim::sleep(61s);
    EXPECT_EQ(done, 10);
  };
  const sim::Process other(take_turns);
  take_turns();
}

// Promise: the destructor of a worker waits for the worker's function, in whatever thread it runs.
TEST_F(Worker, EndedByACallbackOfAnotherLockWaitsForItsFunction) {
  auto worker = std::make_unique<mcl::LockedWorker>(client, "key", [](const std::stop_token& stop) {
    work(stop);
    sim::sleep(5s);
  });
  mcl::Lock other(client, "other", {.renew = false});
  other.lock();
  sim::Time waited{};
  const std::stop_callback on_loss(other.lost(),
                                   [&] { waited = sim::time_of([&] { worker.reset(); }); });
  sim::sleep(35s);
  EXPECT_TRUE(sim::is_within(waited, 5s, 5'010ms));
}

// Fault: a leader's function hangs. Promise: another worker leads after WorkerOptions::max_hold.
TEST_F(Worker, AHungLeaderIsFollowed) {
  const auto hang = [&](const std::stop_token& /*stop*/) {
    terms.push_back(sim::now());
    sim::sleep(2min);
  };
  const mcl::LockedWorker first(client, "key", hang, {.max_hold = 45s});
  const mcl::LockedWorker second(client, "key", hang, {.max_hold = 45s});
  sim::sleep(1min);
  ASSERT_EQ(terms.size(), 2U);
  EXPECT_TRUE(sim::is_within(terms[1], 45s, 49'500ms));
}

}  // namespace
}  // namespace worker_test
