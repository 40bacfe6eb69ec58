// Runs the recipes for cache entries and jobs with failing work, hung work and outages.
// The examples' headers are included first, so that they stay outside the namespaces below.
#include <gtest/gtest.h>
#include <libmemcached-1.0/memcached.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstdint>
#include <cstdlib>
#include <exception>
#include <functional>
#include <iostream>
#include <memory>
#include <mutex>
#include <optional>
#include <stdexcept>
#include <string>
#include <string_view>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"
#include "support/local_proxy.hpp"
#include "support/patient_client.hpp"

#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wreturn-type"
namespace migration {
#include "replace_add_lock.cpp"
}
namespace scheduled {
#include "run_once.cpp"
}
namespace stampede {
#include "stampede.cpp"
}
#pragma GCC diagnostic pop

namespace {

using namespace std::chrono_literals;
using memcachedlock::Unavailable;
using migration::Job;

struct WorkFailed {};
void succeed() {}
void fail() { throw WorkFailed(); }

/// Passes `recipe` a job that hangs in another thread until this object is destroyed.
class HungJob {
 public:
  explicit HungJob(const std::function<void(const Job&)>& recipe)
      : thread_([this, recipe](const std::stop_token& stop) {
          try {
            recipe([&] {
              has_started_ = true;
              while (!stop.stop_requested()) std::this_thread::sleep_for(20ms);
            });
          } catch (const memcachedlock::LeaseLost&) {
            return;  // expected if the job outlasts its lock
          }
        }) {
    EXPECT_TRUE(eventually([&] { return has_started_.load(); }));
  }

 private:
  std::atomic<bool> has_started_ = false;
  std::jthread thread_;
};

class BehindProxy : public testing::Test {
 protected:
  memcachedlock::MemcachedClient connect() {
    return patient_client(proxy.address(), {.best_effort = true});
  }
  void stop_nodes() {
    for (LocalServer& node : proxy.nodes) node.stop();
  }

  LocalProxy proxy{ProxyKind::twemproxy};
  const memcachedlock::MemcachedClient client = connect();
};

/// The parameter is ClientOptions::best_effort.
class Stampede : public testing::TestWithParam<bool> {
 protected:
  static constexpr int crowd_size = 30;

  void request(const Job& work) {
    stampede::Cache cache(cache_address);
    const auto build = [&] {
      ++rebuilds;
      work();
      return "report";
    };
    EXPECT_EQ(stampede::cached_report(client, cache, build), "report");
  }
  /// The first rebuild calls `fault` when all threads have missed the entry.
  void request_in_a_crowd(const Job& fault) {
    const long misses = cache_server.counted({"get_misses"});
    const auto work = [&] {
      EXPECT_TRUE(eventually([&] { return cache_server.counted({"get_misses"}) > misses + crowd_size; }));
      if (!has_struck.exchange(true)) fault();
    };
    std::vector<std::jthread> threads(crowd_size);
    for (std::jthread& thread : threads) thread = std::jthread([&] { EXPECT_NO_THROW(request(work)); });
  }

  LocalServer lock_server;
  LocalServer cache_server;
  const memcachedlock::ServerAddress cache_address =
      patient_client(cache_server.address()).servers().front();
  const memcachedlock::MemcachedClient client =
      patient_client(lock_server.address(), {.best_effort = GetParam()});
  std::atomic<int> rebuilds = 0;
  std::atomic<bool> has_struck = false;
};

TEST_P(Stampede, RebuildsOnce) {
  request_in_a_crowd(succeed);
  EXPECT_EQ(rebuilds, 1);
}

TEST_P(Stampede, RetriesAFailedRebuild) {
  EXPECT_THROW(request(fail), WorkFailed);
  request(succeed);
  request(succeed);
  EXPECT_EQ(rebuilds, 2);
}

TEST_P(Stampede, TakesOverFromAHungRebuild) {
  const HungJob hung([&](const Job& job) { request(job); });
  request(succeed);
  EXPECT_EQ(rebuilds, 2);
}

TEST_P(Stampede, RebuildsOnceAfterTheHoldersProcessHasCrashed) {
  EXPECT_TRUE(ended_well(in_child([&] {
    request([] { _exit(0); });
    return false;
  })));
  request_in_a_crowd(succeed);
  EXPECT_EQ(rebuilds, 1);
}

// The restart erases the holder's lock, so one waiter may start a second rebuild.
TEST_P(Stampede, RebuildsAtMostTwiceAcrossARestart) {
  request_in_a_crowd([&] {
    lock_server.stop();
    lock_server.start();
  });
  EXPECT_LE(rebuilds, 2);
}

TEST_P(Stampede, RebuildsOnceDuringAnOutageOfTheLocks) {
  lock_server.stop();
  request_in_a_crowd(succeed);
  EXPECT_EQ(rebuilds, 1);
}

TEST_P(Stampede, RebuildsIfTheCacheIsDownToo) {
  lock_server.stop();
  cache_server.stop();
  request(succeed);
  request(succeed);
  EXPECT_EQ(rebuilds, 2);
}

TEST_P(Stampede, ServesEveryCallerOfABurst) {
  constexpr int burst_size = 100;
  std::atomic<int> served = 0;
  const auto burst = [&](const Job& work) {
    std::vector<std::jthread> threads(burst_size);
    for (std::jthread& thread : threads) {
      thread = std::jthread([&] {
        EXPECT_NO_THROW(request(work));
        ++served;
      });
    }
  };
  // Without a stale value, the callers beyond `max_pending` keep reading the cache.
  burst([&] {
    EXPECT_TRUE(eventually([&] { return cache_server.counted({"get_misses"}) > 3L * burst_size; }));
  });
  EXPECT_EQ(served.exchange(0), burst_size);

  // With one, they return while the rebuild is still running.
  EXPECT_EQ(cache_server.ask("delete report"), "DELETED\r\n");
  burst([&] { EXPECT_TRUE(eventually([&] { return served >= burst_size - 64; })); });
}

INSTANTIATE_TEST_SUITE_P(BestEffort, Stampede, testing::Bool());

class ReplaceAddLock : public BehindProxy {
 protected:
  migration::AddLock old_version() { return {client.servers().front(), 1h}; }

  migration::JobRunner host{.client = client};
  const migration::JobRunner other_host{.client = connect()};
};

TEST_F(ReplaceAddLock, FirstDeployAndOldVersionExcludeEachOther) {
  EXPECT_TRUE(host.first_deploy([&] { EXPECT_FALSE(old_version().is_held()); }));
  const auto old_lock = old_version();
  EXPECT_TRUE(old_lock.is_held());
  EXPECT_FALSE(host.first_deploy(succeed));
  // Skipping the first deploy would run the job twice.
  EXPECT_TRUE(eventually([&] { return host.second_deploy(succeed); }));
}

TEST_F(ReplaceAddLock, FirstDeployExcludesTheSecond) {
  const HungJob running([&](const Job& job) { EXPECT_TRUE(host.first_deploy(job)); });
  EXPECT_FALSE(other_host.second_deploy(succeed));
}

TEST_F(ReplaceAddLock, SecondDeployExcludesTheFirst) {
  const HungJob running([&](const Job& job) { EXPECT_TRUE(host.second_deploy(job)); });
  EXPECT_FALSE(other_host.first_deploy(succeed));
}

TEST_F(ReplaceAddLock, FailedJobFreesBothLocks) {
  EXPECT_THROW((void)host.first_deploy(fail), WorkFailed);
  EXPECT_TRUE(eventually([&] { return other_host.first_deploy(succeed); }));
}

TEST_F(ReplaceAddLock, AcceptsAShortTtl) {
  host.ttl = 9s;
  EXPECT_TRUE(host.first_deploy(succeed));
}

TEST_F(ReplaceAddLock, HungJobLosesBothLocks) {
  host.ttl = 5s;
  const HungJob hung([&](const Job& job) { eventually([&] { return host.first_deploy(job); }); });
  EXPECT_TRUE(eventually([&] { return other_host.first_deploy(succeed); }));
}

TEST_F(ReplaceAddLock, RunsNothingWhileTheCacheIsDown) {
  stop_nodes();
  EXPECT_FALSE(host.first_deploy(fail));
  EXPECT_THROW((void)host.second_deploy(fail), Unavailable);
}

TEST_F(ReplaceAddLock, BothLocksSurviveAProxyRestart) {
  const HungJob running([&](const Job& job) { EXPECT_TRUE(host.first_deploy(job)); });
  proxy.stop();
  proxy.start();
  EXPECT_FALSE(old_version().is_held());
  EXPECT_FALSE(other_host.second_deploy(succeed));
}

TEST(ReplaceAddLockOnANewServer, SkipsTheJobUntilTheRestartGuardHasEnded) {
  const LocalServer server;
  const migration::JobRunner host{.client =
                                      patient_client(server.address(), {.restart_window = 10min})};
  EXPECT_FALSE(host.second_deploy(fail));
}

TEST_F(ReplaceAddLock, ReportsARestartGuardThatTheJobHasMet) {
  const auto job = [] { throw memcachedlock::RestartGuardTimeout("another lock"); };
  EXPECT_THROW((void)host.second_deploy(job), memcachedlock::RestartGuardTimeout);
}

// This recipe needs the default mode, which does not support proxies.
class RunOnce : public testing::Test {
 protected:
  LocalServer server;
  const memcachedlock::MemcachedClient host = patient_client(server.address());
  const memcachedlock::MemcachedClient other_host = patient_client(server.address());
};

auto ignoring_lease(const Job& job) {
  return [job](const memcachedlock::Lease& /*lease*/) { job(); };
}

TEST_F(RunOnce, JobWritesNothingWithoutItsLease) {
  const memcachedlock::Lock not_held(host, "reports");
  testing::internal::CaptureStdout();
  scheduled::make_reports(not_held.lease());
  EXPECT_EQ(testing::internal::GetCapturedStdout(), "");
}

TEST_F(RunOnce, FailedJobKeepsTheKey) {
  EXPECT_THROW(scheduled::run_once(host, ignoring_lease(fail)), WorkFailed);
  EXPECT_FALSE(scheduled::run_once(other_host, ignoring_lease(succeed)));
}

TEST_F(RunOnce, HungJobLosesTheKey) {
  auto options = scheduled::job_options();
  options.timeout = 3s;
  options.at_least /= 1000;
  options.max_hold /= 1000;
  const HungJob hung(
      [&](const Job& job) { eventually([&] { return scheduled::run_once(host, ignoring_lease(job), options); }); });
  EXPECT_TRUE(eventually([&] { return scheduled::run_once(other_host, ignoring_lease(succeed)); }));
}

TEST_F(RunOnce, WaitsForTheRestartGuard) {
  const auto new_host = patient_client(server.address(), {.restart_window = 5s});
  EXPECT_TRUE(scheduled::run_once(new_host, ignoring_lease(succeed)));
}

TEST_F(RunOnce, FailsIfTheRestartGuardLastsTooLong) {
  const auto new_host = patient_client(server.address(), {.restart_window = 10min});
  EXPECT_THROW(scheduled::run_once(new_host, ignoring_lease(fail), {.at_least = 10s}),
               memcachedlock::RestartGuardTimeout);
}

TEST_F(RunOnce, DoesNotRepeatAJobThatHasStarted) {
  const auto job = [] { throw memcachedlock::RestartGuardTimeout("another lock"); };
  EXPECT_THROW(scheduled::run_once(host, ignoring_lease(job)), memcachedlock::RestartGuardTimeout);
}

TEST_F(RunOnce, RunsNothingWhileTheServerIsDown) {
  server.stop();
  EXPECT_THROW(scheduled::run_once(host, ignoring_lease(fail)), Unavailable);
}

}  // namespace
