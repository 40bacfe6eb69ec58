// Releases on a connection that the server has closed while it was idle.
#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

#include <array>
#include <thread>

#include "memcachedlock/memcachedlock.hpp"
#include "support/certificates.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/loopback.hpp"
#include "support/patient_client.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace closed_connection_test {
namespace {

/// The parameter says whether TLS is used.
class ClosedConnection : public testing::TestWithParam<bool> {
 protected:
  [[nodiscard]] std::vector<std::string> server_arguments() const {
    auto arguments = GetParam() ? certificates.arguments() : std::vector<std::string>();
    arguments.insert(arguments.end(), {"-o", "idle_timeout=1"});
    return arguments;
  }
  [[nodiscard]] mcl::MemcachedClient new_client() const {
    mcl::ClientOptions options{.restart_window = 0s};
    if (GetParam()) options.tls = certificates.of_client();
    return patient_client(server.address(), options);
  }
  /// Waits until the server has closed every connection that is idle now.
  void await_idle_timeout() const {
    const int idle = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    const sockaddr_in address = loopback(server.port());
    ASSERT_EQ(connect(idle, reinterpret_cast<const sockaddr*>(&address), sizeof address), 0);
    std::array<char, 64> bytes{};
    while (recv(idle, bytes.data(), bytes.size(), 0) > 0) {
    }
    close(idle);
    std::this_thread::sleep_for(1s);
  }
  void break_lock() const {
    const auto admin = new_client();
    EXPECT_EQ(mcl::break_lock(admin, mcl::inspect(admin, "key").value()), mcl::Broken::freed);
  }

  const Certificates certificates;
  const LocalServer server{server_arguments()};
};

TEST_P(ClosedConnection, DoesNotHideABrokenLock) {
  mcl::Lock lock(new_client(), "key", {.timeout = 1h});
  lock.lock();
  EXPECT_EQ(lock.release(), mcl::Release::released);
  lock.lock();
  break_lock();
  await_idle_timeout();
  EXPECT_EQ(lock.release(), mcl::Release::lost);
}

TEST_P(ClosedConnection, DoesNotAffectIdleHolders) {
  const auto client = new_client();
  mcl::Lock renewed(client, "renewed", {.timeout = 12s, .renew = true});
  mcl::Lock plain(client, "plain", {.timeout = 1h, .renew = false});
  renewed.lock();
  plain.lock();
  std::this_thread::sleep_for(12s);
  await_idle_timeout();
  for (mcl::Lock* const lock : {&renewed, &plain}) {
    EXPECT_FALSE(mcl::Lock(new_client(), lock->key()).try_lock());
    EXPECT_EQ(lock->release(), mcl::Release::released);
  }
}

TEST_P(ClosedConnection, DoesNotSwallowTheUnlockOfAProcessThatExits) {
  EXPECT_TRUE(ended_well(in_child([&] {
    mcl::Lock lock(new_client(), "key", {.timeout = 1h});
    lock.lock();
    lock.unlock();
    lock.lock();
    await_idle_timeout();
    lock.unlock();
    _exit(0);
    return false;
  })));
  EXPECT_TRUE(eventually([&] { return !mcl::inspect(new_client(), "key"); }));
}

INSTANTIATE_TEST_SUITE_P(Tls, ClosedConnection, testing::Bool());

}  // namespace
}  // namespace closed_connection_test
