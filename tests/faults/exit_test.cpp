// A process may exit at any moment, whatever its connections use, and whoever has started OpenSSL.
#include <gtest/gtest.h>
#include <openssl/ssl.h>
#include <unistd.h>

#include <atomic>
#include <cstdlib>
#include <string>
#include <thread>
#include <vector>

#include "faults/has_sasl.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "support/certificates.hpp"
#include "support/child.hpp"
#include "support/local_proxy.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"
#include "support/sasl_server.hpp"

namespace exit_test {
namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

struct Kind {
  const char* name;
  bool has_tls;
  const char* mechanism;  // of the login, or null

  friend std::ostream& operator<<(std::ostream& out, const Kind& kind) { return out << kind.name; }
};

/// Only forked children use the library, so each registers all exit handlers anew.
class Exit : public testing::TestWithParam<Kind> {
 protected:
  Exit() {
    std::vector<std::string> arguments;
    if (GetParam().has_tls) {
      arguments = certificates.emplace().arguments();
      options.tls = certificates->of_client();
    }
    if (GetParam().mechanism == nullptr) {
      address = without_login.emplace(arguments).address();
      return;
    }
    address = with_login.emplace(arguments, GetParam().mechanism).address();
    options.protocol = mcl::Protocol::binary;
    options.sasl_user = SaslServer::user;
    options.sasl_password = SaslServer::password;
  }

  void SetUp() override {
    if (with_login && !has_sasl()) GTEST_SKIP() << without_sasl;
  }

  [[nodiscard]] mcl::MemcachedClient client() const { return patient_client(address, options); }

  std::optional<Certificates> certificates;
  std::optional<LocalServer> without_login;
  std::optional<SaslServer> with_login;
  std::string address;
  mcl::ClientOptions options{.restart_window = 0s};
};

// The first probe of a holder connects after 100 ms. The library's exit handler comes last here,
// behind a slow one.
TEST_P(Exit, EndsWellAtAnyMomentOfAHold) {
  const LocalServer other;
  for (int round = 0; round < 24; ++round) {
    EXPECT_TRUE(ended_well(in_child([&]() -> bool {
      alarm(120);
      (void)mcl::inspect(patient_client(other.address()), "key");
      std::atexit([] { std::this_thread::sleep_for(30ms); });
      if (round % 2 == 0) OPENSSL_init_ssl(0, nullptr);
      mcl::Lock lock(client(), std::to_string(round), {.renew = true});
      mcl::Lock watched(client(), "watched " + std::to_string(round), {.renew = false});
      lock.lock();
      watched.lock();
      std::this_thread::sleep_for(80ms + round * 2ms);
      std::exit(0);
    }))) << round;
  }
}

// The threads are joined after all exit handlers, because their vector is older than these.
// OpenSSL allows no thread to end during its clean-up.
TEST_P(Exit, EndsWellWhileOtherThreadsConnect) {
  for (int round = 0; round < 6; ++round) {
    EXPECT_TRUE(ended_well(in_child([&]() -> bool {
      alarm(120);
      static std::vector<std::jthread> threads(3);
      OPENSSL_init_ssl(0, nullptr);
      (void)mcl::inspect(client(), "key");
      std::atomic<int> answers = 0;
      const auto connect = [&](const std::stop_token& stop) {
        while (!stop.stop_requested()) {
          try {
            (void)mcl::inspect(client(), "key");
            ++answers;
          } catch (const mcl::Error&) {
            std::this_thread::sleep_for(1ms);
          }
        }
      };
      for (auto& thread : threads) thread = std::jthread(connect);
      while (answers <= round) std::this_thread::sleep_for(1ms);
      std::exit(0);
    }))) << round;
  }
}

TEST_P(Exit, LetsAnotherThreadUseItsOpenConnection) {
  static std::function<void()> at_exit;
  EXPECT_TRUE(ended_well(in_child([&]() -> bool {
    OPENSSL_init_ssl(0, nullptr);
    std::atexit([] { std::thread(at_exit).join(); });
    const auto connected = client();
    at_exit = [&] { (void)mcl::inspect(connected, "key"); };
    at_exit();
    std::exit(0);
  })));
}

TEST_P(Exit, LetsTheLastHandlerConnectAndFindItsKey) {
  static std::function<void()> at_exit;
  constexpr const char* key = "a key that needs a digest";
  EXPECT_TRUE(ended_well(in_child([&]() -> bool {
    at_exit = [this] { _exit(mcl::inspect(client(), key) ? 0 : 1); };
    std::atexit([] { at_exit(); });
    mcl::Lock lock(client(), key, {.timeout = 1h});
    lock.lock();
    std::exit(1);
  })));
}

/// Exits while a global thread holds a renewed lock, and runs `job` in that thread after the
/// library's exit handler. The process succeeds if `job` returns true.
[[noreturn]] void exit_during_job(const std::function<mcl::MemcachedClient()>& make_client,
                                  const std::function<bool(mcl::Lock&)>& job) {
  alarm(120);
  static std::jthread pool;
  std::atomic<bool> has_started = false;
  pool = std::jthread([&](const std::stop_token& stop) {
    mcl::Lock lock(make_client(), "key", {.timeout = 3s, .renew = true});
    lock.lock();
    has_started = true;
    while (!stop.stop_requested()) std::this_thread::sleep_for(1ms);
    if (!job(lock)) _exit(1);
  });
  while (!has_started) std::this_thread::sleep_for(1ms);
  std::exit(0);
}

TEST_P(Exit, RenewsTheLockOfAStaticThreadWithoutCallingTheObserver) {
  struct Counter final : mcl::Observer {
    void on_event(const mcl::Event& /*event*/) override { ++calls; }
    std::atomic<int> calls = 0;
  };
  const auto counter = std::make_shared<Counter>();
  options.observer = counter;
  const auto job = [&](mcl::Lock& lock) {
    counter->calls = 0;
    std::this_thread::sleep_for(4s);
    return counter->calls == 0 && lock.release() == mcl::Release::released;
  };
  EXPECT_TRUE(
      ended_well(in_child([&]() -> bool { exit_during_job([&] { return client(); }, job); })));
}

TEST_P(Exit, RenewsOrReportsTheLossAfterOpenSslHasShutDown) {
  const auto make_client = [&] {
    OPENSSL_init_ssl(0, nullptr);
    return client();
  };
  const auto job = [](mcl::Lock& lock) {
    const std::stop_token lost = lock.lost();
    std::this_thread::sleep_for(4s);
    return lost.stop_requested() || lock.owns_lock();
  };
  EXPECT_TRUE(ended_well(in_child([&]() -> bool { exit_during_job(make_client, job); })));
}

TEST(ExitDuringJob, ReclaimsALockThatIsAcquiredOnANewServer) {
  const LocalServer first;
  LocalServer second;
  const auto job = [&](mcl::Lock& /*outer*/) {
    const auto client = patient_client(second.address());
    mcl::Lock lock(client, "key", {.timeout = 1h});
    lock.lock();
    second.flush();
    return eventually([&] { return mcl::inspect(client, "key").has_value(); });
  };
  EXPECT_TRUE(ended_well(in_child(
      [&]() -> bool { exit_during_job([&] { return patient_client(first.address()); }, job); })));
}

class ExitUnderAGuard : public testing::TestWithParam<bool> {};

TEST_P(ExitUnderAGuard, LetsOnlyTheLeaseExpireThatAStaticThreadWaitsFor) {
  const LocalServer server;
  const mcl::LockOptions renewed{.timeout = 3s, .renew = true, .majority = GetParam()};
  EXPECT_TRUE(ended_well(in_child([&]() -> bool {
    alarm(60);
    static std::jthread pool;
    static std::optional<mcl::Lock> released;  // destroyed while the job is still waiting
    const auto client = patient_client(server.address(), {.restart_window = 0s});
    mcl::Lock wanted(client, "wanted", renewed);
    mcl::Lock other(client, "other", renewed);
    const std::lock_guard other_guard(other);
    const std::lock_guard wanted_guard(wanted);
    released.emplace(client, "released", renewed).lock();
    pool = std::jthread([&, other_lease = other.lease()](const std::stop_token& stop) {
      while (!stop.stop_requested()) std::this_thread::sleep_for(1ms);
      if (mcl::Lock(client, "other", renewed).try_lock()) _exit(1);
      mcl::Lock next(client, "wanted", renewed);
      next.lock();
      std::this_thread::sleep_for(2s);
      if (other_lease.lost().stop_requested()) _exit(1);
    });
    std::exit(0);
  })));
}

INSTANTIATE_TEST_SUITE_P(Majority, ExitUnderAGuard, testing::Bool());

// After a batched renewal has failed, a key is renewed only if a probe finds its node healthy.
TEST(ExitDuringJob, RenewsALockWhileOtherNodesBehindItsProxyAreDown) {
  LocalProxy proxy(ProxyKind::twemproxy);
  const auto client_for = [](const auto& server) {
    return patient_client(server.address(), {.best_effort = true});
  };
  const auto make_client = [&] { return client_for(proxy); };
  const auto job = [&](mcl::Lock& /*outer*/) {
    const auto client = make_client();
    const mcl::LockOptions renewed{.timeout = 3s, .renew = true};
    const auto keys = [] { return std::vector<std::string>{"a", "b", "c", "d"}; };
    bool is_still_held = false;
    const auto work = [&] {
      mcl::RLock healthy(client, "a", renewed);
      const std::lock_guard guard(healthy);
      for (LocalServer& node : proxy.nodes) {
        if (!mcl::inspect(client_for(node), "a")) node.stop();
      }
      std::this_thread::sleep_for(4s);
      is_still_held = healthy.owns_lock();
    };
    try {
      mcl::with_rlock(client, keys, work, renewed)();
    } catch (const mcl::LeaseLost&) {
      return is_still_held;
    }
    return false;
  };
  EXPECT_TRUE(ended_well(in_child([&]() -> bool { exit_during_job(make_client, job); })));
}

INSTANTIATE_TEST_SUITE_P(Connections, Exit,
                         testing::Values(Kind{"bare", false, nullptr}, Kind{"tls", true, nullptr},
                                         Kind{"plain", false, "plain"},
                                         Kind{"scram", false, "scram-sha-512"},
                                         Kind{"tls_scram", true, "scram-sha-512"}));

}  // namespace
}  // namespace exit_test
