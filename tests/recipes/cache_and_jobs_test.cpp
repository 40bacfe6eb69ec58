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

class Stampede : public BehindProxy {
 protected:
  /// The default wait exceeds the test's timeout, so the deadline cannot hide a blocked key.
  void request(const Job& work, std::chrono::milliseconds max_wait = 1h) {
    stampede::Cache cache(client.servers().front());
    const auto build = [&] {
      ++rebuilds;
      work();
      return "report";
    };
    EXPECT_EQ(stampede::cached_report(client, cache, build, max_wait), "report");
  }

  std::atomic<int> rebuilds = 0;
  /// Stands for a rebuild on another host, with a lease that survives a slow test machine.
  memcachedlock::Lock other_host{connect(), "rebuild/report", {.timeout = 1h}};
};

TEST_F(Stampede, RetriesAFailedRebuild) {
  EXPECT_THROW(request(fail), WorkFailed);
  request(succeed);
  request(succeed);
  EXPECT_EQ(rebuilds, 2);
}

TEST_F(Stampede, TakesOverFromAHungRebuild) {
  const HungJob hung([&](const Job& job) { request(job); });
  request(succeed);
  EXPECT_EQ(rebuilds, 2);
}

TEST_F(Stampede, RebuildsWithoutTheLockAtTheDeadline) {
  other_host.lock();
  request(succeed, 100ms);
  EXPECT_EQ(rebuilds, 1);
}

TEST_F(Stampede, DoesNotWaitForACacheThatIsDown) {
  stop_nodes();
  request(succeed);
  proxy.stop();
  request(succeed);
  EXPECT_EQ(rebuilds, 2);
}

TEST_F(Stampede, DoesNotWaitIfOnlyTheEntryIsUnreachable) {
  const LocalServer healthy;
  const auto locks = patient_client(healthy.address(), {.best_effort = true});
  memcachedlock::Lock rebuilding(locks, "rebuild/report", {.timeout = 1h});
  rebuilding.lock();
  stop_nodes();
  stampede::Cache cache(client.servers().front());
  const auto build = [] { return "report"; };
  EXPECT_EQ(stampede::cached_report(locks, cache, build, 1h), "report");
}

TEST_F(Stampede, KeepsPollingTheCacheWhileTheProxyRestarts) {
  const auto misses = [&] {
    long sum = 0;
    for (const LocalServer& node : proxy.nodes) sum += node.counted({"get_misses"});
    return sum;
  };
  other_host.lock();
  const long before = misses();
  std::jthread waiter([&] { request(succeed); });
  EXPECT_TRUE(eventually([&] { return misses() > before + 5; }));

  proxy.stop();
  std::this_thread::sleep_for(1200ms);  // the outage spans two attempts to lock
  proxy.start();
  stampede::Cache(client.servers().front()).set("report", "report", 1h);
  waiter.join();
  EXPECT_EQ(rebuilds, 0);
}

TEST_F(Stampede, ReadsTheEntryDespiteAStaleConnection) {
  stampede::Cache cache(client.servers().front());
  cache.set("report", "cached", 1h);
  proxy.stop();
  proxy.start();
  EXPECT_EQ(stampede::cached_report(client, cache), "cached");
}

TEST_F(Stampede, StoresTheEntryDespiteAStaleConnection) {
  request([&] {
    proxy.stop();
    proxy.start();
  });
  request(succeed);
  EXPECT_EQ(rebuilds, 1);
}

TEST_F(Stampede, WaitsForTheLeaseAndTwoRebuilds) {
  other_host.lock();
  stampede::Cache cache(client.servers().front());
  const auto began = std::chrono::steady_clock::now();
  stampede::cached_report(client, cache, [] { return "report"; });
  EXPECT_GE(std::chrono::steady_clock::now() - began, stampede::lease + 2 * stampede::rebuild_time);
}

TEST_F(Stampede, RejectsOnlyMissesAtTheThreadLimit) {
  {
    const std::vector<stampede::PendingCall> others(stampede::PendingCall::limit);
    EXPECT_THROW(request(succeed), stampede::Busy);
  }
  request(succeed);
  const std::vector<stampede::PendingCall> others(stampede::PendingCall::limit);
  request(succeed);
}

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

TEST_F(RunOnce, RunsNothingWhileTheServerIsDown) {
  server.stop();
  EXPECT_THROW(scheduled::run_once(host, ignoring_lease(fail)), Unavailable);
}

}  // namespace
