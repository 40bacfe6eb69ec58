// A function that takes a lock, and tests of it that need no memcached.
#include <gtest/gtest.h>

#include <cstdio>
#include <functional>
#include <future>
#include <memcachedlock/memcachedlock.hpp>
#include <memcachedlock/testing.hpp>
#include <memory>
#include <mutex>

namespace {

const auto send_invoices =  // the code under test
    memcachedlock::with_lock("invoices", [](const std::function<void()>& send) { send(); });

struct Invoices : testing::Test {
  Invoices() { memcachedlock::set_default_client(client); }
  memcachedlock::testing::Server server;
  const memcachedlock::MemcachedClient client{server.address()};
};

TEST_F(Invoices, ALostLockIsReported) {
  EXPECT_THROW(send_invoices([&] { server.take_away("invoices"); }), memcachedlock::LeaseLost);
}

/// The code under test, which uses a guard and checks the lease before it sends.
void send_reminder(memcachedlock::Lock& lock, const std::function<void()>& prepare) {
  const std::lock_guard guard(lock);
  prepare();
  if (!lock.owns_lock()) throw memcachedlock::LeaseLost("lost the lock " + lock.key());
  std::puts("sending a reminder");
}

TEST_F(Invoices, ALostLockIsReportedUnderAGuard) {
  memcachedlock::Lock lock(client, "invoices");
  const auto lose_lock = [&] {  // runs under the guard in send_reminder()
    server.take_away("invoices");
    EXPECT_FALSE(lock.extend());
  };
  EXPECT_THROW(send_reminder(lock, lose_lock), memcachedlock::LeaseLost);
}

TEST_F(Invoices, ALostRLockIsNoticedThroughASecondOne) {
  const auto lose_lock = [&] {
    memcachedlock::RLock same_lock(client, "invoices");
    const std::lock_guard guard(same_lock);
    server.take_away("invoices");
    EXPECT_FALSE(same_lock.extend());
  };
  memcachedlock::RLock lock(client, "invoices");
  const std::lock_guard guard(lock);
  lose_lock();
  EXPECT_FALSE(lock.owns_lock());
}

/// The code under test, which constructs its own lock.
void send_own_reminder(const memcachedlock::MemcachedClient& client,
                       const std::function<void()>& prepare) {
  memcachedlock::Lock lock(client, "invoices");
  send_reminder(lock, prepare);
}

struct LossObserver : memcachedlock::Observer {
  void on_event(const memcachedlock::Event& event) override {
    if (event.kind == memcachedlock::EventKind::lost) lost.set_value();
  }
  std::promise<void> lost;
};

TEST_F(Invoices, ALostLockIsNoticedAtItsNextRenewal) {
  const auto observer = std::make_shared<LossObserver>();
  const memcachedlock::MemcachedClient observed(server.address(), {.observer = observer});
  const auto lose_lock = [&] {
    server.take_away("invoices");
    observer->lost.get_future().wait();
  };
  EXPECT_THROW(send_own_reminder(observed, lose_lock), memcachedlock::LeaseLost);
}

TEST_F(Invoices, AreSentUnderTheLock) {
  send_invoices([&] { EXPECT_TRUE(inspect(client, "invoices")); });
}

TEST_F(Invoices, AreNotSentWhileAnotherProcessSendsThem) {
  memcachedlock::RLock other(client, "invoices", {.owner = memcachedlock::OwnerId::unique()});
  const std::lock_guard held(other);
  const auto soon = std::chrono::steady_clock::now() + std::chrono::milliseconds(50);
  EXPECT_THROW(send_invoices.with_deadline(soon)([] { ADD_FAILURE(); }), memcachedlock::TimedOut);
}

TEST_F(Invoices, AreNotSentInAnOutage) {
  server.stop();
  EXPECT_THROW(send_invoices([] { ADD_FAILURE(); }), memcachedlock::Unavailable);
}

TEST_F(Invoices, KeepTheirLockOverARestart) {
  EXPECT_NO_THROW(send_invoices([&] { server.restart(); }));
}

TEST_F(Invoices, LoseTheirLockOverARestartInBestEffortMode) {
  memcachedlock::set_default_client(
      memcachedlock::MemcachedClient(server.address(), {.best_effort = true}));
  EXPECT_THROW(send_invoices([&] { server.restart(); }), memcachedlock::LeaseLost);
}

}  // namespace
