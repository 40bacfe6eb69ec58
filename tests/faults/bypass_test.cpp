// The commands that bypass libmemcached, against a real server with and without TLS: the `stats` of
// an eviction check, and the deletions of a batched release.
#include <gtest/gtest.h>

#include <format>
#include <memcachedlock/memcachedlock.hpp>
#include <regex>
#include <string>
#include <vector>

#include "support/fault_proxy.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"
#include "support/tls_front.hpp"

namespace bypass_test {
namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;
using Fault = FaultProxy::Fault;

/// The parameter says whether the client uses TLS. The server runs without -F.
class Bypass : public testing::TestWithParam<bool> {
 protected:
  /// Returns a set whose client has an open connection and knows the server's settings.
  [[nodiscard]] mcl::LockSet warm_set(std::chrono::milliseconds timeout = patience) const {
    mcl::ClientOptions options{
        .connect_timeout = timeout, .operation_timeout = timeout, .restart_window = test_window};
    if (GetParam()) options.tls = certificates.of_client();
    const std::string address =
        GetParam() ? std::format("127.0.0.1:{}", front.port) : proxy.address();
    mcl::LockSet set(mcl::MemcachedClient(address, options), {"a", "b", "c"},
                     {.timeout = 1h, .renew = false, .restart_guard = unwatched});
    warm(set);
    return set;
  }
  static void warm(mcl::LockSet& set) {
    EXPECT_TRUE(eventually([&] {
      until_answered([&] { set.lock(); });
      return set.release() == mcl::Release::released;
    }));
  }

  const LocalServer server{{"-M"}};
  const int proxy_port = reserve_port();
  FaultProxy proxy{server.port(), proxy_port};
  const Certificates certificates;
  TlsFront front{certificates, proxy_port};
};

TEST_P(Bypass, SendsStatsBetweenTheWritesAndTheRead) {
  mcl::LockSet set = warm_set();
  // A periodic reading of the clock can add a request.
  EXPECT_TRUE(eventually([&] {
    proxy.heal();
    set.lock();
    const std::string requests = proxy.requests();
    EXPECT_EQ(set.release(), mcl::Release::released);
    return std::regex_match(requests, std::regex("(add .*\r\n.*\r\n){3}stats\r\ngets .*\r\n"));
  }));
}

TEST_P(Bypass, DeletesASetInOneRoundTripAndFreesItsItems) {
  mcl::LockSet set = warm_set();
  set.lock();
  proxy.heal();
  EXPECT_EQ(set.release(), mcl::Release::released);
  EXPECT_TRUE(
      std::regex_match(proxy.requests(),
                       std::regex("(cas \\S+ 0 \\d+ 0 \\d+\r\n\r\n){3}gets .*:a .*:b .*:c .*\r\n")))
      << proxy.requests();
  EXPECT_EQ(server.get("memcachedlock:b"), "");
}

TEST_P(Bypass, ReadsResponsesThatAreSplitAtEveryByte) {
  mcl::LockSet set = warm_set();
  proxy.arm({.fault = Fault::drip_reply, .pause = 100us});
  set.lock();
  EXPECT_EQ(set.release(), mcl::Release::released);

  set.lock();
  (void)server.ask("delete memcachedlock:b");
  EXPECT_EQ(set.release(), mcl::Release::lost);
}

// The hold strikes only once, and may hit the background cleanup of the previous timeout instead of
// the call, so each case is repeated until the call times out.
TEST_P(Bypass, TimesOutWithinAReplyAndThenRecovers) {
  mcl::LockSet set = warm_set(limit_of_hangs);
  const auto lock_times_out = [&](std::size_t bytes) {
    proxy.arm({.fault = Fault::hold_reply, .after = bytes});
    try {
      set.lock();
    } catch (const mcl::Unavailable&) {
      return proxy.struck();
    }
    EXPECT_NE(set.release(), mcl::Release::lost) << bytes;
    return false;
  };
  for (const std::size_t bytes : {0U, 3U, 500U}) {
    EXPECT_TRUE(eventually([&] { return lock_times_out(bytes); })) << bytes;
    proxy.heal();
    warm(set);
  }

  const auto release_times_out = [&](std::size_t bytes) {
    until_answered([&] { set.lock(); });
    proxy.arm({.fault = Fault::hold_reply, .after = bytes});
    const mcl::Release result = set.release();
    const bool has_struck = proxy.struck();
    proxy.heal();
    EXPECT_NE(result, mcl::Release::lost) << bytes;
    return has_struck && result == mcl::Release::unavailable;
  };
  for (const std::size_t bytes : {0U, 11U}) {
    EXPECT_TRUE(eventually([&] { return release_times_out(bytes); })) << bytes;
    warm(set);
  }
}

TEST_P(Bypass, ReportsABrokenKeyThatItsCutRequestHasNotReached) {
  mcl::LockSet set = warm_set();
  for (const std::size_t bytes : {0U, 60U}) {  // before and after the first deletion
    set.lock();
    (void)server.ask("delete memcachedlock:a");
    proxy.arm({.fault = Fault::cut_request, .after = bytes});
    EXPECT_EQ(set.release(), mcl::Release::lost) << bytes;
    EXPECT_EQ(set.lost_keys(), std::vector<std::string>{"a"}) << bytes;
    proxy.heal();
    warm(set);
  }
}

// The first attempt can run while the retry reads, between any two of its keys.
TEST_P(Bypass, DeletesInTheOppositeOrderOfItsRead) {
  mcl::LockSet set = warm_set();
  set.lock();
  (void)server.ask("delete memcachedlock:a");
  proxy.heal();
  EXPECT_EQ(set.release(), mcl::Release::lost);
  EXPECT_EQ(set.lost_keys(), std::vector<std::string>{"a"});
  EXPECT_TRUE(std::regex_search(proxy.requests(), std::regex(":c [^:]*:b [^:]*:a [^:]*:a .*:c ")))
      << proxy.requests();
}

INSTANTIATE_TEST_SUITE_P(, Bypass, testing::Bool(),
                         [](const auto& test) { return test.param ? "Tls" : "Plain"; });

}  // namespace
}  // namespace bypass_test
