// What wrappers, ZLock::run() and workers accept: default clients, fixed keys and callables.
#include <gtest/gtest.h>

#include <array>
#include <atomic>
#include <cstdlib>
#include <memory>
#include <string>

#include "faults/has_sasl.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "memcachedlock/testing.hpp"
#include "support/child.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"
#include "support/sasl_server.hpp"

namespace mcl = memcachedlock;
using namespace std::chrono_literals;

namespace wrapper_arguments_test {
namespace {

class WrapperArguments : public testing::Test {
 protected:
  ~WrapperArguments() override { mcl::set_default_client(std::nullopt); }
  [[nodiscard]] bool is_held(const char* key) const {
    return mcl::inspect(client, key).has_value();
  }

  mcl::testing::Server server;
  const mcl::MemcachedClient client = patient_client(server.address());
};

TEST_F(WrapperArguments, TheDefaultClientReachesWrappersThatExist) {
  const auto is_here = [&] { return is_held("key"); };
  const auto without_client = mcl::with_lock("key", is_here, 1h);
  const mcl::testing::Server other;
  mcl::set_default_client(patient_client(other.address()));
  EXPECT_FALSE(without_client());
  EXPECT_TRUE(mcl::with_lock(client, "key", is_here, 1h)());
  mcl::set_default_client(client);
  EXPECT_TRUE(without_client());
  EXPECT_TRUE(ended_well(in_child([&] {
    EXPECT_TRUE(without_client());
    setenv("MEMCACHEDLOCK_SERVERS", "/nonexistent/socket", 1);
    mcl::set_default_client(std::nullopt);
    EXPECT_THROW(without_client(), mcl::Unavailable);
    return !HasFailure();
  })));
}

TEST_F(WrapperArguments, ACallUnderWayKeepsItsClient) {
  mcl::set_default_client(patient_client(server.address()));
  const auto replace_client = [&] {
    mcl::set_default_client(mcl::MemcachedClient("/nonexistent/socket"));
    return is_held("key");
  };
  EXPECT_TRUE(mcl::with_rlock("key", replace_client, 1h)());
  EXPECT_FALSE(is_held("key"));
}

TEST_F(WrapperArguments, AFixedKeyIsCopied) {
  const auto holds = [&](const char* key) { return is_held(key); };
  std::string key = "a";
  const auto by_view = mcl::with_lock(client, std::string_view(key), holds, 1h);
  const auto by_pointer = mcl::with_rlock(client, key.c_str(), holds, {.timeout = 1h});
  key[0] = 'b';
  EXPECT_TRUE(by_view("a"));
  EXPECT_TRUE(by_pointer("a"));
  EXPECT_TRUE(mcl::with_zlock<std::bad_cast>(client, key, holds, 1h)("b"));
  EXPECT_TRUE(mcl::with_lock(client, std::array{"c", "d"}, holds, 1h)("d"));
  EXPECT_THROW(mcl::with_lock(client, "", holds)("a"), mcl::InvalidKey);
}

struct NamedKeyFunction : std::string_view {
  auto operator()(const auto& key) const { return key; }
};

TEST_F(WrapperArguments, AKeyFunctionThatIsAlsoATextIsCalled) {
  const auto holds = [&](const char* key) { return is_held(key); };
  EXPECT_TRUE(mcl::with_lock(client, NamedKeyFunction{{"name"}}, holds, 1h)("a"));
}

TEST_F(WrapperArguments, ZLockRunsAFunctionOfTheLease) {
  mcl::ZLock<std::bad_cast> lock(client, "key", {.timeout = 1h});
  EXPECT_TRUE(lock.run([runs = 0](const mcl::Lease& lease) mutable {
    if (++runs == 1) throw std::bad_cast();
    return lease.owns_lock();
  }));
  EXPECT_TRUE(lock.run(&mcl::Lease::owns_lock));
}

TEST_F(WrapperArguments, AWorkerRunsAFunctionThatCannotBeCopied) {
  std::atomic<int> seen{0};
  const mcl::LockedWorker worker(
      client, "key", [&, own = std::make_unique<int>(7)](const mcl::Lease&) { seen = *own; });
  EXPECT_TRUE(eventually([&] { return seen == 7; }));
}

TEST_F(WrapperArguments, TheEnvironmentGivesALogin) {
  if (!has_sasl()) GTEST_SKIP() << without_sasl;
  const SaslServer with_login;
  EXPECT_TRUE(ended_well(in_child([&] {
    setenv("MEMCACHEDLOCK_SERVERS", with_login.address().c_str(), 1);
    setenv("MEMCACHEDLOCK_RESTART_WINDOW", "1500ms", 1);
    setenv("MEMCACHEDLOCK_PASSWORD", SaslServer::password, 1);
    EXPECT_EQ(mcl::MemcachedClient::from_environment().options().protocol, mcl::Protocol::text);
    setenv("MEMCACHEDLOCK_SASL_USER", SaslServer::user, 1);
    EXPECT_EQ(mcl::options_from_environment().sasl_user, SaslServer::user);
    return until_answered(mcl::with_lock("key", &mcl::Lease::owns_lock)) && !HasFailure();
  })));
}

}  // namespace
}  // namespace wrapper_arguments_test
