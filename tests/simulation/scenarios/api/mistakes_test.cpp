// The messages that report common mistakes, and the correct programs that must stay silent.
#include <algorithm>
#include <mutex>
#include <utility>

#include "event_loop.hpp"
#include "scenario.hpp"
#include "support/contains.hpp"
#include "support/lock_once.hpp"
#include "support/lock_types.hpp"
#include "support/message_of.hpp"
#include "three_servers.hpp"

namespace mistakes_test {
namespace {

/// Returns what was written to standard error since the last call.
std::string take_log() { return std::exchange(sim::standard_error(), {}); }
void do_nothing() {}
auto work_for(sim::Time time) {
  return [time] { sim::sleep(time); };
}

class Mistakes : public ThreeServers {
 protected:
  Mistakes() { (void)take_log(); }

  /// Runs `use(lock)` after a slow round, in this thread or an exited one, has skipped unlock().
  template <class AnyLock>
  void after_missed_unlock(const std::function<void(AnyLock&)>& use) const {
    for (const bool has_thread_exited : {false, true}) {
      AnyLock lock(plain, "key", {.renew = false});
      const auto slow_round = [&] {
        lock.lock();
        sim::sleep(2min);
      };
      has_thread_exited ? std::jthread(slow_round).join() : slow_round();
      (void)take_log();
      use(lock);
    }
  }

  const mcl::MemcachedClient plain = new_client();
};

TEST_F(Mistakes, ACheckOfLostKeepsTheWarningAtUnlock) {
  for (const bool majority : {false, true}) {
    mcl::Lock lock(plain, majority ? "replicated" : "plain",
                   {.renew = false, .majority = majority});
    lock.lock();
    EXPECT_FALSE(lock.lost().stop_requested());
    sim::sleep(1min);
    EXPECT_TRUE(lock.lost().stop_requested());
    EXPECT_EQ(take_log(), "");
    lock.unlock();
    EXPECT_TRUE(contains(take_log(), "was lost"));
  }
}

TEST_F(Mistakes, ALossThroughFailedRenewalsNamesTheLastError) {
  for (const bool majority : {false, true}) {
    const auto outage = [&](sim::Time length) {
      for (sim::Server& server : servers) server.pause();
      sim::sleep(length);
      for (sim::Server& server : servers) server.resume();
      sim::sleep(15s);
    };
    const std::string key = majority ? "replicated" : "plain";
    const auto call = mcl::with_lock(plain, key, [&] { outage(1min); }, {.majority = majority});
    const std::string message = message_of<mcl::LeaseLost>(call);
    EXPECT_TRUE(contains(message, "the last renewal failed: "));
    EXPECT_TRUE(contains(message, "no response"));
    EXPECT_TRUE(contains(take_log(), "the last renewal failed: "));

    sim::sleep(1min);
    mcl::Lock lock(plain, key, {.majority = majority});
    lock.lock();
    outage(13s);
    EXPECT_EQ(mcl::break_lock(plain, mcl::inspect(plain, key).value()), mcl::Broken::freed);
    sim::sleep(1min);
    const std::string log = take_log();
    EXPECT_TRUE(contains(log, "was lost"));
    EXPECT_FALSE(contains(log, "the last renewal failed")) << log;
  }
}

TEST_F(Mistakes, AWorkerReportsALossOnce) {
  for (const bool notices_loss : {true, false}) {
    {
      std::optional<sim::Process> waiter;  // Only a contended unlock() notices a broken lock.
      const mcl::LockedWorker worker(plain, "key", [](const std::stop_token& stop) {
        while (!stop.stop_requested()) sim::sleep(10ms);
      });
      sim::sleep(1s);
      waiter.emplace([&] { lock_once(mcl::Lock(new_client(), "key")); });
      sim::sleep(1s);
      if (const auto found = mcl::inspect(client, "key")) (void)mcl::break_lock(client, *found);
      if (notices_loss) sim::sleep(20s);
    }
    const std::string log = take_log();
    EXPECT_TRUE(contains(log, "was lost"));
    EXPECT_EQ(std::ranges::count(log, '\n'), 1) << log;
  }
}

TEST_F(Mistakes, AMissedUnlockIsNamedWithTheLoss) {
  const auto check = [](const std::string& message) {
    EXPECT_TRUE(contains(message, "lost"));
    EXPECT_TRUE(contains(message, "an unlock() is missing"));
    EXPECT_FALSE(contains(message, "RLock"));
  };
  after_missed_unlock<mcl::Lock>(
      [&](auto& lock) { check(message_of<std::system_error>([&] { lock.lock(); })); });
  after_missed_unlock<mcl::RLock>(
      [&](auto& lock) { check(message_of<mcl::LeaseLost>([&] { lock.lock(); })); });
  after_missed_unlock<mcl::ZLock<Conflict>>([&](auto& lock) {
    lock.lock();
    check(take_log());
  });
}

TEST_F(Mistakes, ASecondLockOfAHeldObjectAdvisesAnRLock) {
  mcl::Lock lock(plain, "key");
  lock.lock();
  EXPECT_TRUE(contains(message_of<std::system_error>([&] { lock.lock(); }), "use an RLock"));
}

TEST_F(Mistakes, AMissedUnlockOfAnotherObjectIsNamedOnce) {
  mcl::ZLock<Conflict> lock(plain, "key");
  lock.lock();
  sim::sleep(31s);
  mcl::with_zlock<Conflict>(plain, "key", do_nothing)();
  EXPECT_TRUE(contains(take_log(), "an unlock() is missing"));
  sim::sleep(2min);
  mcl::with_zlock<Conflict>(plain, "key", do_nothing)();
  lock.unlock();
  EXPECT_EQ(take_log(), "");
}

TEST_F(Mistakes, NestedWrappersAreToldOnlyOfTheLoss) {
  mcl::with_zlock<Conflict>(plain, "key", [&] {
    sim::sleep(31s);
    mcl::with_zlock<Conflict>(plain, "key", do_nothing)();
  })();
  const std::string log = take_log();
  EXPECT_TRUE(contains(log, "was lost during"));
  EXPECT_FALSE(contains(log, "unlock()"));
}

TEST_F(Mistakes, AMissedUnlockInsideAWrapperIsNamed) {
  mcl::ZLock<Conflict> lock(plain, "key");
  mcl::with_zlock<Conflict>(plain, "key", [&] {
    sim::sleep(31s);
    lock.lock();
    EXPECT_FALSE(lock.owns_lock());
  })();
  EXPECT_TRUE(contains(take_log(), "an unlock() is missing"));
}

TEST_F(Mistakes, NestedZLockGuardsAndAnUnusableKeyAreNotBlamed) {
  mcl::ZLock<Conflict> lock(plain, "key");
  const std::lock_guard outer(lock);
  const std::lock_guard inner(lock);
  EXPECT_EQ(take_log(), "");

  const std::string key = key_at(servers[0], "foreign");
  servers[0].ask("set memcachedlock:" + key + " 0 0 1\r\nx");
  mcl::with_zlock<Conflict>(plain, key, do_nothing)();
  const std::string log = take_log();
  EXPECT_TRUE(contains(log, "running without its ZLock"));
  EXPECT_FALSE(contains(log, "unlock()"));
}

TEST_F(Mistakes, AWaitForItselfDoesNotAdviseRenewal) {
  const auto inner = mcl::with_lock(plain, "key", do_nothing, {.renew = false});
  EXPECT_THROW(mcl::with_lock(plain, "key", inner, {.renew = false})(), mcl::LeaseLost);
  const std::string log = take_log();
  EXPECT_TRUE(contains(log, "has expired"));
  EXPECT_FALSE(contains(log, "with renew"));
}

TEST_F(Mistakes, AWaitForItsOwnRenewedLockThrowsAfterOneLease) {
  const auto outer = mcl::with_lock(plain, "key", mcl::with_lock(plain, "key", do_nothing));
  const sim::Time time = sim::time_of([&] { EXPECT_THROW(outer(), mcl::WouldDeadlock); });
  EXPECT_TRUE(sim::is_within(time, 30s, 30'100ms));
  EXPECT_TRUE(contains(take_log(), "wait for itself; use with_rlock"));
}

TEST_F(Mistakes, NestedGuardsInAnOutageAreNotBlamed) {
  mcl::RLock lock(plain, key_at(servers[0]), {.on_unavailable = mcl::OnUnavailable::proceed});
  servers[0].stop();
  const std::lock_guard outer(lock);
  const std::lock_guard inner(lock);
  EXPECT_FALSE(contains(take_log(), "unlock()"));
}

TEST_F(Mistakes, ANestedCallIsNotToldToTryAgainLater) {
  const auto inner = mcl::with_lock(plain, "key", do_nothing, {.max_pending = 1});
  EXPECT_TRUE(
      contains(message_of<mcl::Overloaded>(mcl::with_lock(plain, "key", inner, {.max_pending = 1})),
               "wait for itself"));
}

TEST_F(Mistakes, AMissedUnlockAfterAnOutageIsNamedOnceTheServerRecovers) {
  mcl::ZLock<Conflict> lock(plain, key_at(servers[0]));
  servers[0].stop();
  lock.lock();
  lock.lock();
  EXPECT_FALSE(contains(take_log(), "unlock()"));
  servers[0].start();
  sim::sleep(10s);
  lock.lock();
  EXPECT_TRUE(contains(take_log(), "an unlock() is missing"));
}

TEST_F(Mistakes, NestedGuardsAfterAnOutageWarnOncePerOutermostHold) {
  struct Warnings final : mcl::Observer {
    void on_event(const mcl::Event& /*event*/) override {}
    void on_warning(mcl::WarningKind /*kind*/, std::string_view text) override {
      count += text.find("an unlock() is missing") != std::string_view::npos ? 1 : 0;
    }
    int count = 0;
  };
  const auto warnings = std::make_shared<Warnings>();
  mcl::ZLock<Conflict> lock(mcl::MemcachedClient(list, {.observer = warnings}), key_at(servers[0]));
  for (int outage = 1; outage <= 3; ++outage) {
    servers[0].stop();
    const std::lock_guard outermost(lock);
    servers[0].start();
    sim::sleep(10s);
    for (int round = 0; round < 50; ++round) {
      const std::lock_guard middle(lock);
      const std::lock_guard inner(lock);
    }
    EXPECT_EQ(warnings->count, outage);
  }
}

TEST_F(Mistakes, AHolderThatBlocksItsOwnProcessIsNamedAfterALease) {
  for (const auto lease : {1s, 10s}) {
    for (const bool majority : {false, true}) {
      const mcl::LockOptions options{.timeout = lease, .renew = true, .majority = majority};
      const std::string key = majority ? "replicated" : "plain";
      mcl::Lock lock(plain, key, options);
      lock.lock();
      const std::jthread task(mcl::with_lock(plain, key, do_nothing, options));
      const std::jthread other_task(mcl::with_rlock(plain, key, do_nothing, options));
      sim::sleep(std::max(lease, 3s) - 100ms);
      EXPECT_EQ(take_log(), "");
      sim::sleep(1s);
      EXPECT_TRUE(contains(take_log(), "in this process"));
      sim::sleep(70s);
      EXPECT_EQ(take_log(), "");
      lock.unlock();
    }
  }
}

TEST_F(Mistakes, AStandbyOrShortWaitsForAHolderInThisProcessAreSilent) {
  const std::jthread holder(mcl::with_lock(plain, "key", work_for(50s), {.renew = true}));
  sim::sleep(1s);
  const mcl::LockedWorker standby(plain, "key", [](const std::stop_token&) {});
  while (!mcl::Lock(plain, "key").try_lock_for(5s)) sim::sleep(1ms);
  EXPECT_EQ(take_log(), "");
}

TEST_F(Mistakes, OnlyAWaitWithoutATimeoutWarnsOfALongJobInThisProcess) {
  for (const auto max_wait : {2min, 0min}) {
    const auto job =
        mcl::with_lock(plain, "key", work_for(50s), {.renew = true, .max_wait = max_wait});
    const std::jthread first(job);
    sim::sleep(1s);
    job();
    const std::string log = take_log();
    EXPECT_TRUE(max_wait > 0min ? log.empty() : log.find("set max_wait") != std::string::npos)
        << log;
  }
}

TEST_F(Mistakes, AQueueThatMovesPastALongHolderIsSilent) {
  const mcl::LockOptions options{.timeout = 1s, .renew = true, .slots = 2};
  const std::jthread long_holder(mcl::with_lock(plain, "key", work_for(20s), options));
  sim::sleep(1s);
  std::vector<std::jthread> queue(10);
  for (std::jthread& thread : queue)
    thread = std::jthread(mcl::with_lock(plain, "key", work_for(2s), options));
  queue.clear();
  EXPECT_EQ(take_log(), "");
}

TEST_F(Mistakes, AMinimumLockTimeIsSilent) {
  const std::jthread job(
      mcl::with_lock(plain, "key", work_for(2s), {.timeout = 3s, .at_least = 20s}));
  sim::sleep(100ms);
  mcl::with_lock(plain, "key", do_nothing, 3s)();
  EXPECT_EQ(take_log(), "");
}

TEST_F(Mistakes, AnExpiredHolderInThisProcessIsNotAlsoCalledSlow) {
  mcl::Lock lock(plain, "key", {.timeout = 60s, .renew = false});
  lock.lock();
  std::jthread(mcl::with_lock(plain, "key", do_nothing, 2s)).join();
  const std::string log = take_log();
  EXPECT_TRUE(contains(log, "has expired"));
  EXPECT_FALSE(contains(log, "in this process"));
}

TEST_F(Mistakes, AWaitThroughAnOutageOrARestartGuardStillNamesASlowHolder) {
  const std::string key = key_at(servers[0]);
  const mcl::LockOptions options{.renew = true, .on_unavailable = mcl::OnUnavailable::retry};
  for (const bool is_restarted : {false, true}) {
    const std::jthread holder(mcl::with_lock(plain, key, work_for(2min), options));
    sim::sleep(1s);
    is_restarted ? servers[0].restart() : servers[0].pause(5s);
    sim::sleep(2s);
    mcl::with_lock(plain, key, do_nothing, options)();
    const std::string log = take_log();
    EXPECT_TRUE(contains(log, is_restarted ? "restart guard" : "waiting for memcached"));
    EXPECT_TRUE(contains(log, "in this process"));
  }
}

TEST_F(Mistakes, ANestedWaitGetsOneWarningThatNamesBothScopes) {
  const mcl::LockOptions inner{.scope = "inner"};
  const std::jthread holder(mcl::with_lock(plain, "key", work_for(10s), inner));
  sim::sleep(1s);
  mcl::with_lock(plain, "key", mcl::with_lock(plain, "key", do_nothing, inner),
                 {.scope = "outer"})();
  const std::string log = take_log();
  EXPECT_TRUE(contains(log, R"(holds "key" (scope "outer") and)"));
  EXPECT_TRUE(contains(log, "(scope \"inner\")"));
  EXPECT_EQ(std::ranges::count(log, '\n'), 1) << log;
}

TEST_F(Mistakes, ADeadlockLateInTheLeaseDoesNotAdviseRenewal) {
  std::string errors;
  const auto lock_both = [&](const char* first, const char* second) {
    const auto work = [&] {
      sim::sleep(25s);
      mcl::with_lock(plain, second, do_nothing, {.renew = false})();
    };
    errors += message_of<mcl::LeaseLost>(mcl::with_lock(plain, first, work, {.renew = false}));
  };
  std::jthread other(lock_both, "a", "b");
  lock_both("b", "a");
  other.join();
  EXPECT_TRUE(contains(errors, "in the same order"));
  EXPECT_FALSE(contains(errors + take_log(), " renew"));
}

TEST_F(Mistakes, ADeadlockOfRenewedLocksThrowsOneLeaseAfterTheWaitsBegan) {
  std::string errors;
  const auto lock_both = [&](const char* first, const char* second) {
    try {
      mcl::with_lock(plain, first, [&] {
        sim::sleep(25s);
        mcl::with_lock(plain, second, do_nothing)();
      })();
    } catch (const mcl::WouldDeadlock& error) {
      errors += error.what();
    }
  };
  const sim::Time time = sim::time_of([&] {
    const std::jthread other(lock_both, "a", "b");
    lock_both("b", "a");
  });
  EXPECT_TRUE(sim::is_within(time, 55s, 56s));
  EXPECT_TRUE(contains(errors, "\"a\""));
  EXPECT_TRUE(contains(errors, "\"b\""));
}

TEST_F(Mistakes, AShortNestedWaitIsNotBlamedForSlowWork) {
  for (const auto work_before_wait : {0s, 31s}) {
    const auto call = mcl::with_lock(plain, "outer",
                                     [&] {
                                       sim::sleep(work_before_wait);
                                       const auto holder = hold_elsewhere("inner", 1s);
                                       mcl::with_lock(plain, "inner", do_nothing)();
                                       sim::sleep(31s - work_before_wait);
                                     },
                                     {.renew = false});
    EXPECT_TRUE(contains(message_of<mcl::LeaseLost>(call), "or set renew"));
  }
}

TEST_F(Mistakes, ARenewedZLockIsToldToShortenItsMaxHold) {
  const auto write =
      mcl::with_zlock<Conflict>(plain, "key", work_for(5s), {.timeout = 2s, .renew = true});
  const std::jthread other(write);
  write();
  EXPECT_TRUE(contains(take_log(), "a shorter max_hold if it uses renew"));
}

TEST_F(Mistakes, ErrorsAndWarningsNameTheScope) {
  const mcl::LockOptions options{.renew = false, .scope = "a\nb", .max_wait = 1s};
  const auto names_scope = [](const std::string& text) {
    return contains(text, R"x((scope "a\x0ab"))x");
  };
  const auto call = mcl::with_lock(plain, "key", work_for(31s), options);
  EXPECT_TRUE(names_scope(message_of<mcl::LeaseLost>(call)));

  mcl::RLock lock(plain, "key", options);
  lock.lock();
  EXPECT_TRUE(names_scope(message_of<mcl::TimedOut>(call)));
  EXPECT_TRUE(names_scope(take_log()));
  EXPECT_TRUE(
      names_scope(message_of<mcl::TimedOut>(call.with_deadline(std::chrono::steady_clock::now()))));
  const auto make_lock = [&](const std::string& key) { return mcl::Lock(plain, key, options); };
  EXPECT_TRUE(names_scope(message_of<mcl::TimedOut>(mcl::with_lockable(
      make_lock, [] { return "key"; }, do_nothing, 1s))));
  sim::sleep(31s);
  EXPECT_TRUE(names_scope(message_of<mcl::LeaseLost>([&] { lock.lock(); })));

  const auto write = mcl::with_zlock<Conflict>(plain, "hot", work_for(1s),
                                               {.scope = options.scope, .max_pending = 1});
  std::jthread writer(write);
  sim::sleep(100ms);
  EXPECT_TRUE(names_scope(message_of<mcl::Overloaded>(write)));
  writer.join();

  for (sim::Server& server : servers) server.restart();
  sim::sleep(3s);
  EXPECT_TRUE(names_scope(message_of<mcl::RestartGuardTimeout>(call)));
}

constexpr std::string_view scope_text = R"x( (scope "payout"))x";

testing::AssertionResult ends_with_one_scope(const std::string& text) {
  const bool is_named_once =
      text.ends_with(scope_text) && text.find(scope_text) == text.rfind(scope_text);
  return testing::AssertionResult(is_named_once) << text;
}

TEST_F(Mistakes, ACancelledWaitNamesTheScope) {
  for (const bool majority : {false, true}) {
    const mcl::LockOptions options{.scope = "payout", .majority = majority};
    mcl::Lock holder(plain, "key", options);
    const std::lock_guard held(holder);
    mcl::LockSet set(plain, {"a", "key"}, options);
    std::stop_source stop;
    stop.request_stop();
    EXPECT_TRUE(
        ends_with_one_scope(message_of<mcl::Cancelled>([&] { set.lock(stop.get_token()); })));
    auto acquire = event_loop::acquire(set);
    sim::sleep(100ms);
    acquire.operation().cancel();
    EXPECT_TRUE(ends_with_one_scope(message_of<mcl::Cancelled>([&] { acquire.get(); })));
  }
}

TEST_F(Mistakes, AWaitThatIsCancelledAtExitNamesTheScope) {
  mcl::Lock holder(plain, "key", {.scope = "payout"});
  const std::lock_guard held(holder);
  std::string message;
  sim::Process([&] {
    mcl::Lock lock(new_client(), "key", {.scope = "payout"});
    mcl::detail::AsyncAcquire acquire(
        lock, std::nullopt, [&](const std::exception_ptr& error, bool) {
          message = message_of<mcl::Cancelled>([&] { std::rethrow_exception(error); });
        });
    acquire.start();
    sim::sleep(100ms);
    sim::this_process::exit();
  }).join();
  EXPECT_TRUE(ends_with_one_scope(message));
}

TEST_F(Mistakes, AnOutageNamesTheScope) {
  for (const bool majority : {false, true}) {
    const mcl::LockOptions options{.renew = false, .scope = "payout", .majority = majority};
    const mcl::MemcachedClient its = new_client();
    mcl::LockSet held(its, {"a", "b"}, options);
    mcl::LockSet set(its, {"c", "d"}, options);
    mcl::Lock lock(its, "e", options);
    held.lock();
    for (sim::Server& server : servers) server.stop();
    for (const auto& call : std::initializer_list<std::function<void()>>{
             [&] { lock.lock(); }, [&] { set.lock(); }, [&] { event_loop::acquire(lock).get(); },
             [&] { (void)held.extend(); }, [&] { event_loop::extend(held).get(); }}) {
      const std::string message = message_of<mcl::Unavailable>(call);
      EXPECT_TRUE(ends_with_one_scope(message));
      EXPECT_EQ(message.rfind("memcachedlock: "), 0U) << message;
    }
    held.unlock();
    for (sim::Server& server : servers) server.start();
    sim::sleep(1min);
  }
}

TEST_F(Mistakes, AFailedExtensionOfANestedAcquireNamesTheScopeOnce) {
  mcl::ZLock<Conflict> outer(plain, "key", {.timeout = 5s, .scope = "payout"});
  mcl::RLock inner(plain, "key", {.timeout = 20s, .scope = "payout"});
  const std::lock_guard held(outer);
  // The first reentry checks for evictions, so the second one only has to extend the lease.
  inner.lock();
  inner.unlock();
  sim::sleep(3s);
  for (sim::Server& server : servers) server.stop();
  EXPECT_TRUE(ends_with_one_scope(message_of<mcl::Unavailable>([&] { inner.lock(); })));
}

TEST_F(Mistakes, AServerErrorNamesTheScope) {
  sim::Server evicting({.allows_evictions = true});
  evicting.evict();
  mcl::Lock lock(mcl::MemcachedClient(evicting.address()), "key", {.scope = "payout"});
  EXPECT_TRUE(ends_with_one_scope(message_of<mcl::ServerError>([&] { lock.lock(); })));
}

TEST_F(Mistakes, AWorkersWarningNamesTheScopeOnce) {
  sim::Server evicting({.allows_evictions = true});
  evicting.evict();
  const mcl::LockedWorker worker(mcl::MemcachedClient(evicting.address()), "key",
                                 [](const std::stop_token&) {}, {.scope = "payout"});
  sim::sleep(10s);
  const std::string log = take_log();
  EXPECT_TRUE(ends_with_one_scope(log.substr(0, log.find('\n'))));
  EXPECT_EQ(log.rfind("memcachedlock: "), 0U) << log;
}

TEST_F(Mistakes, TheRecoveryOfAServerNamesNoScope) {
  const auto write = mcl::with_zlock<Conflict>(plain, "key", do_nothing, {.scope = "accounts"});
  for (sim::Server& server : servers) server.stop();
  write();
  EXPECT_TRUE(contains(take_log(), "accounts"));
  for (sim::Server& server : servers) server.start();
  sim::sleep(10s);
  write();
  EXPECT_TRUE(contains(take_log(), "calls that ran unlocked: 1\n"));
}

TEST_F(Mistakes, ALostQuorumNamesTheFailedServersAndTheCause) {
  const auto check = [&](const std::string& message) {
    EXPECT_TRUE(contains(message, "no quorum"));
    EXPECT_TRUE(contains(message, servers[0].address()));
    EXPECT_TRUE(contains(message, servers[1].address()));
    EXPECT_FALSE(contains(message, servers[2].address()));
    EXPECT_TRUE(contains(message, " is unavailable: "));
    EXPECT_FALSE(contains(message, "can replace it"));
  };
  mcl::MajorityLock held(plain, "held", {.renew = true});
  held.lock();
  mcl::Lock ordinary(plain, key_at(servers[0]));
  ordinary.lock();
  sim::sleep(11s);
  servers[0].stop();
  servers[1].stop();
  check(message_of<mcl::Unavailable>([&] { (void)held.extend(); }));
  check(message_of<mcl::Unavailable>([&] { lock_once(mcl::MajorityLock(plain, "key")); }));
  EXPECT_FALSE(contains(message_of<mcl::Unavailable>([&] { (void)ordinary.extend(); }), "quorum"));

  mcl::MajorityLock retrying(plain, "key", {.on_unavailable = mcl::OnUnavailable::retry});
  check(message_of<mcl::Unavailable>([&] { (void)retrying.try_lock_for(1s); }));
  check(take_log());
}

TEST_F(Mistakes, AQuorumThatOneFailureBreaksSaysThatTheServerWasNeeded) {
  servers[0].stop();
  const mcl::MemcachedClient first_user(list, {.prefix = "unused:"});
  const std::string message =
      message_of<mcl::Unavailable>([&] { lock_once(mcl::MajorityLock(first_user, "key")); });
  EXPECT_TRUE(contains(message, servers[0].address() + " failed and no other server can replace"));
}

}  // namespace
}  // namespace mistakes_test
