// How many round trips it takes to pass a hot key on, and what the shortcuts must not cost.
#include <algorithm>
#include <deque>

#include "scenario.hpp"
#include "support/recorder.hpp"
#include "three_servers.hpp"
#include "unexposed_lock.hpp"

namespace hot_key_test {
namespace {

struct Conflict {};
using Client = mcl::MemcachedClient;
using Work = std::function<void()>;
using Call = std::function<void(const Client&, const Work&)>;

/// Counts the round trips since the last grant or the last call of take().
class RoundTripCounter final : public mcl::Observer {
 public:
  int take() { return std::exchange(count_, 0); }

 private:
  void on_event(const mcl::Event& /*event*/) override {}
  void on_grant(std::string_view /*server*/, mcl::GrantKind kind) override {
    if (kind != mcl::GrantKind::late) count_ = 0;
  }
  void on_round_trip(std::string_view /*server*/, std::chrono::nanoseconds /*time*/) override {
    ++count_;
  }

  int count_ = 0;
};

int median(std::vector<int> values) {
  std::ranges::sort(values);
  return values.at(values.size() / 2);
}

struct RoundTrips {
  int to_release = 0;
  int after_grant = 0;
};

struct LockKind {
  const char* name;
  Call call;
  RoundTrips by_default;
  RoundTrips best_effort;
};

auto locked(const mcl::LockOptions& options) {
  return [=](const Client& client, const Work& work) {
    mcl::with_lock(client, "key", work, options)();
  };
}

auto zlocked(const mcl::ZLockOptions& options) {
  return [=](const Client& client, const Work& work) {
    mcl::with_zlock<Conflict>(client, "key", work, options)();
  };
}

template <class Lock>
void use_object(const Client& client, const Work& work) {
  Lock lock(client, "key");
  const std::lock_guard guard(lock);
  work();
}

void use_lease(const Client& client, const Work& work) {
  mcl::with_zlock<Conflict>(client, "key", [&](const mcl::Lease&) { work(); })();
}

std::vector<LockKind> lock_kinds() {
  return {{"Lock", use_object<mcl::Lock>, {1, 1}, {2, 1}},
          {"RLock", use_object<mcl::RLock>, {1, 1}, {2, 1}},
          {"with_lock", locked({.renew = true}), {1, 1}, {2, 1}},
          {"with_lock, fixed lease", locked({.renew = false}), {1, 1}, {2, 1}},
          {"semaphore", locked({.slots = 2}), {1, 1}, {2, 1}},
          {"with_zlock", zlocked({}), {1, 0}, {1, 0}},
          {"with_zlock, short timeout", zlocked({.timeout = 500ms}), {1, 0}, {1, 0}},
          {"with_zlock, visible lease", use_lease, {1, 1}, {2, 1}},
          {"with_zlock, renewed", zlocked({.renew = true}), {1, 1}, {2, 1}},
          {"with_zlock, fail-closed",
           zlocked({.on_unavailable = mcl::OnUnavailable::fail}),
           {1, 1},
           {2, 1}}};
}

/// Returns the medians for five competing processes, which leaves out log compactions.
RoundTrips measure(const std::string& servers, const mcl::ClientOptions& options,
                   const Call& call) {
  std::vector<int> to_release;
  std::vector<int> after_grant;
  const auto compete = [&] {
    const auto counter = std::make_shared<RoundTripCounter>();
    mcl::ClientOptions own_options = options;
    own_options.observer = counter;
    const Client client(servers, own_options);
    for (int round = 0; round < 8; ++round) {
      call(client, [&] {
        after_grant.push_back(counter->take());
        sim::sleep(5ms);
      });
      to_release.push_back(counter->take());
    }
  };
  std::deque<sim::Process> processes;
  for (int index = 0; index < 5; ++index) processes.emplace_back(compete);
  processes.clear();
  return {median(to_release), median(after_grant)};
}

/// The parameters are `best_effort` and `notify`.
class HotKey : public testing::TestWithParam<std::tuple<bool, bool>> {
 protected:
  [[nodiscard]] Client new_client() const { return Client(server.address(), options); }

  /// Returns how many of 90 calls by three threads sent no command after the previous call's work.
  int count_free_handoffs(const Call& call) {
    const Client client = new_client();
    int free_handoffs = 0;
    long reads = -1;
    const auto work = [&] {
      free_handoffs += server.counted({"cmd_get"}) == reads ? 1 : 0;
      sim::sleep(2ms);
      reads = server.counted({"cmd_get"});
    };
    std::deque<std::jthread> threads;
    for (int index = 0; index < 3; ++index) {
      threads.emplace_back([&] {
        for (int round = 0; round < 30; ++round) call(client, work);
      });
    }
    threads.clear();
    return free_handoffs;
  }

  sim::Server server;
  mcl::ClientOptions options{.notify = std::get<1>(GetParam()),
                             .best_effort = std::get<0>(GetParam())};
};

TEST_P(HotKey, PassesBetweenProcessesInFewRoundTrips) {
  for (const LockKind& kind : lock_kinds()) {
    const RoundTrips expected = options.best_effort ? kind.best_effort : kind.by_default;
    const RoundTrips measured = measure(server.address(), options, kind.call);
    EXPECT_EQ(measured.to_release, expected.to_release) << kind.name;
    // A successor that was woken by a hint learns of its grant from its confirmation.
    const bool is_hinted = options.notify && kind.name != std::string_view("semaphore");
    EXPECT_EQ(measured.after_grant, is_hinted ? 0 : expected.after_grant) << kind.name;
  }
}

TEST_P(HotKey, PassesBetweenThreadsWithoutARequestUnlessCodeCanSeeTheToken) {
  constexpr int eight_of_nine = 80;
  EXPECT_NEAR(count_free_handoffs(zlocked({})), eight_of_nine - 2, 2);
  EXPECT_EQ(count_free_handoffs(use_lease), 0);
  EXPECT_EQ(count_free_handoffs(locked({})), 0);

  options.observer = std::make_shared<Recorder>();
  EXPECT_NEAR(count_free_handoffs(zlocked({})), eight_of_nine - 2, 2);
}

TEST_P(HotKey, ANestedLockExtendsTheLeaseOnlyWithMaxPending) {
  const Client client = new_client();
  const auto nested_call_sends_request = [&] {
    const long reads = server.counted({"cmd_get"});
    use_lease(client, [] {});
    return server.counted({"cmd_get"}) != reads;
  };
  const auto call = mcl::with_zlock<Conflict>(client, "key",
                                              [&] {
                                                const bool has_extended =
                                                    nested_call_sends_request();
                                                EXPECT_FALSE(nested_call_sends_request());
                                                return has_extended;
                                              },
                                              {.timeout = 1s});
  EXPECT_FALSE(call());
  EXPECT_TRUE(mcl::with_zlock<Conflict>(client, "key", nested_call_sends_request,
                                        {.timeout = 1s, .max_pending = 8})());

  const sim::Process holder([&] { locked({})(new_client(), [] { sim::sleep(100ms); }); });
  sim::sleep(50ms);
  EXPECT_FALSE(call());
}

TEST_P(HotKey, ANestedLockReentersAfterAWaitWithoutARequestAndKeepsItsTimeout) {
  const sim::Process holder([&] { locked({})(new_client(), [] { sim::sleep(100ms); }); });
  sim::sleep(50ms);
  sim::Time entered_at = sim::never;
  sim::Process([&] {
    const Client client = new_client();
    warm_up(client);  // The first fail-closed lock asks whether the server can evict.
    zlocked({.timeout = 1s})(client, [&] {
      mcl::RLock inner(client, "key", {.timeout = 300ms});
      server.pause(100ms);
      EXPECT_LT(sim::time_of([&] { inner.lock(); }), 1ms);
      entered_at = sim::now();
      sim::this_process::kill();
    });
  }).join();
  locked({})(new_client(), [&] { EXPECT_GT(sim::now() - entered_at, 300ms); });
}

TEST_P(HotKey, ANestedLockDoesNotTrustAReusedEntry) {
  const Client client = new_client();
  locked({})(client, [] {});
  const std::jthread earlier([&] { zlocked({.timeout = 1s})(client, [] { sim::sleep(30ms); }); });
  const sim::Process rival([&] {
    sim::sleep(15ms);
    (void)server.ask("delete memcachedlock:key");
    locked({})(new_client(), [] { sim::sleep(1s); });
  });
  sim::sleep(5ms);
  const auto call = [&] {
    zlocked({.timeout = 1s})(
        client, [&] { EXPECT_FALSE(mcl::RLock(client, "key", {.timeout = 300ms}).try_lock()); });
  };
  EXPECT_LT(sim::time_of(call), 100ms);
}

TEST_P(HotKey, AVisibleLeaseSurvivesAStallRightAfterItsGrant) {
  const sim::Process holder([&] { locked({})(new_client(), [] { sim::sleep(100ms); }); });
  sim::sleep(50ms);
  mcl::ZLock<Conflict> lock(new_client(), "key");
  lock.lock();
  server.pause(2500ms);
  sim::sleep(3s);
  EXPECT_GT(lock.remaining(), 26s);
}

TEST_P(HotKey, AThreadThatArrivesAsAnotherGivesUpTakesOverItsEntry) {
  const sim::Process holder([&] { locked({})(new_client(), [] { sim::sleep(10s); }); });
  sim::sleep(100ms);
  const Client client = new_client();
  for (int step = 1; step <= 60; ++step) {
    const std::jthread leaving([&] { EXPECT_FALSE(mcl::Lock(client, "key").try_lock_for(30ms)); });
    sim::sleep(20ms);
    const std::jthread arriving([&] {
      mcl::Lock lock(client, "key");
      sim::stall_at_step(step, 20ms);
      EXPECT_FALSE(lock.try_lock_for(60ms));
    });
    sim::sleep(25ms);
    EXPECT_EQ(sim::waiters(server), 1) << step;
  }
}

// The waiter behind the stalled one starts its timer at the grant, and not when the stall ends.
TEST_P(HotKey, AWaiterThatLearnsOfItsGrantLateHasNoLongerLease) {
  mcl::Lock holder(new_client(), "key");
  holder.lock();
  sim::Time lease_end{};
  const sim::Process stalled([&] {
    UnexposedLock lock(new_client(), "key");
    lock.lock();
    lease_end = sim::now() + lock.remaining();
    sim::this_process::kill();
  });
  sim::sleep(100ms);
  const sim::Process next(
      [&] { locked({})(new_client(), [&] { EXPECT_GE(sim::now(), lease_end); }); });
  sim::sleep(100ms);
  stalled.pause(800ms);
  holder.unlock();
  next.join();
  EXPECT_NE(lease_end, sim::Time{});
}

INSTANTIATE_TEST_SUITE_P(, HotKey, testing::Combine(testing::Bool(), testing::Bool()),
                         [](const auto& setting) {
                           return std::string(std::get<0>(setting.param) ? "BestEffort"
                                                                         : "Default") +
                                  (std::get<1>(setting.param) ? "Notified" : "Polling");
                         });

using HotMajorityKey = ThreeServers;

TEST_F(HotMajorityKey, PassesBetweenProcessesInOneRoundTripPerReplica) {
  for (const bool notify : {false, true}) {
    const RoundTrips measured = measure(list, {.notify = notify}, use_object<mcl::MajorityLock>);
    EXPECT_LE(measured.to_release, 2);
    EXPECT_EQ(measured.after_grant, notify ? 1 : 2);
  }
}

/// Has a polling fail-open waiter behind a holder.
class PolledGrant : public testing::Test {
 protected:
  PolledGrant() { holder.lock(); }
  /// Releases the lock, and returns the lease with which the waiter starts.
  sim::Time grant() {
    holder.unlock();
    waiter.join();
    return first_lease;
  }

  sim::Server server;
  mcl::Lock holder{Client(server.address()), "key", {.renew = false}};
  sim::Time first_lease{};
  const sim::Process waiter{[this] {
    sim::sleep(100ms);
    UnexposedLock lock(Client(server.address(), {.notify = false}), "key");
    lock.lock();
    first_lease = lock.remaining();
    sim::sleep(100ms);
    EXPECT_GT(lock.remaining(), 29s);
  }};
};

TEST_F(PolledGrant, IsConfirmedInTheBackground) {
  sim::sleep(20s);
  EXPECT_LE(grant(), 2s);
}

TEST_F(PolledGrant, IsConfirmedFirstIfTheMetadataHasChanged) {
  sim::sleep(1s);
  EXPECT_TRUE(mcl::Lock(Client(server.address()), "other", {.timeout = 1h}).try_lock());
  EXPECT_GT(grant(), 29s);
}

TEST_F(PolledGrant, IsConfirmedFirstAfterAnUnacknowledgedRefresh) {
  sim::sleep(1s);
  int refreshes = 0;
  bool drops_response = false;
  server.after_command = [&](std::string_view command, auto) {
    if (command == "append" && refreshes++ == 0) drops_response = true;
  };
  server.lets_pass = [&](const sim::Host& host) {
    return &host != &waiter.host() || !std::exchange(drops_response, false);
  };
  sim::sleep(19s);
  EXPECT_EQ(refreshes, 2);
  EXPECT_GT(grant(), 29s);
  server.after_command = nullptr;
  server.lets_pass = [](const sim::Host&) { return true; };
}

}  // namespace
}  // namespace hot_key_test
