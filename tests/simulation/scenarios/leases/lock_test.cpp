// The leases of all three lock types: their end, their extension and their renewal.
#include "scenario.hpp"
#include "support/lock_types.hpp"
#include "support/recorder.hpp"

namespace lock_test {
namespace {

template <class Type, mcl::Protocol protocol_used, std::size_t server_count = 1>
struct Over {
  using AnyLock = Type;
  static constexpr auto protocol = protocol_used;
  static constexpr auto servers = server_count;
};

/// Runs each test with all lock types, both protocols, one server and three.
template <class Setting>
class EveryLock : public testing::Test {
 protected:
  using AnyLock = typename Setting::AnyLock;

  /// A lock with a client and an owner that no other lock of the test has. By default, its lease
  /// is not renewed.
  [[nodiscard]] AnyLock make(std::string_view key,
                             typename OptionsOf<AnyLock>::Type options = {.renew = false}) const {
    std::string addresses;
    for (const sim::Server& server : servers)
      addresses += (addresses.empty() ? "" : ",") + server.address();
    options.owner = mcl::OwnerId::unique();
    return AnyLock(
        mcl::MemcachedClient(addresses, {.protocol = Setting::protocol, .observer = recorder}), key,
        options);
  }

  sim::Server servers[Setting::servers];
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
};

using ZLock = mcl::ZLock<Conflict>;
constexpr auto text = mcl::Protocol::text;
constexpr auto binary = mcl::Protocol::binary;
using Settings = testing::Types<Over<mcl::Lock, text>, Over<mcl::Lock, binary>,
                                Over<mcl::Lock, text, 3>, Over<mcl::RLock, text>,
                                Over<mcl::RLock, binary>, Over<ZLock, text>, Over<ZLock, text, 3>>;
struct SettingNames {
  template <class Setting>
  static std::string GetName(int /*index*/) {
    using AnyLock = typename Setting::AnyLock;
    const std::string lock = std::is_same_v<AnyLock, mcl::Lock>    ? "Lock"
                             : std::is_same_v<AnyLock, mcl::RLock> ? "RLock"
                                                                   : "ZLock";
    return lock + (Setting::servers > 1        ? "ThreeServers"
                   : Setting::protocol == text ? "TextTcp"
                                               : "BinaryTcp");
  }
};
TYPED_TEST_SUITE(EveryLock, Settings, SettingNames);

TYPED_TEST(EveryLock, ExtendRenewsTheWholeLease) {
  auto lock = this->make("key");
  lock.lock();
  const auto token = lock.fencing_token();
  sim::sleep(20s);
  EXPECT_TRUE(sim::is_within(lock.remaining(), 10s - 10ms, 10s));
  EXPECT_TRUE(lock.extend());
  EXPECT_TRUE(sim::is_within(lock.remaining(), 30s - 10ms, 30s));
  EXPECT_EQ(lock.fencing_token(), token);
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TYPED_TEST(EveryLock, ReleaseAfterExpiryLeavesTheNextHolderAlone) {
  auto first = this->make("key");
  auto second = this->make("key");
  first.lock();
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { second.lock(); }), 30s, 34'300ms));
  EXPECT_FALSE(first.owns_lock());
  EXPECT_EQ(first.release(), mcl::Release::lost);
  EXPECT_TRUE(second.owns_lock());
  EXPECT_EQ(second.release(), mcl::Release::released);
}

TYPED_TEST(EveryLock, ExtendAfterLossIsFalse) {
  auto first = this->make("key");
  first.lock();
  sim::sleep(30s);
  EXPECT_FALSE(first.owns_lock());
  EXPECT_FALSE(first.extend());
  EXPECT_EQ(this->recorder->count(mcl::EventKind::lost), 1);
  EXPECT_EQ(first.release(), mcl::Release::lost);
  EXPECT_EQ(this->recorder->count(mcl::EventKind::lost), 1);
}

TYPED_TEST(EveryLock, LostIsStoppedBeforeTheLeaseRunsOut) {
  auto lock = this->make("key");
  lock.lock();
  const sim::Time end = sim::now() + lock.remaining();
  sim::Time lost_at = sim::never;
  // The callback runs in another thread, so it must use the Lease: the lock object would not show
  // this thread's hold.
  const std::stop_callback on_loss(lock.lost(), [&, lease = lock.lease()] {
    EXPECT_FALSE(lease.owns_lock());
    lost_at = sim::now();
  });
  sim::sleep(30s);
  EXPECT_TRUE(sim::is_within(end - lost_at, 498ms, 501ms));  // remaining() rounds down
  EXPECT_TRUE(lock.lost().stop_requested());
  EXPECT_FALSE(lock.owns_lock());
  EXPECT_EQ(lock.release(), mcl::Release::lost);
}

TYPED_TEST(EveryLock, RenewalKeepsItPastItsTimeout) {
  auto lock = this->make("key", {.renew = true});
  lock.lock();
  const auto lost = lock.lost();
  sim::sleep(61s);
  EXPECT_EQ(this->recorder->count(mcl::EventKind::extended), 6);  // one every 10 s
  EXPECT_FALSE(lost.stop_requested());
  auto other = this->make("key");
  EXPECT_FALSE(other.try_lock());
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

TYPED_TEST(EveryLock, RenewalLearnsThatTheItemIsGone) {
  auto lock = this->make("key", {.renew = true});
  lock.lock();
  const auto lost = lock.lost();
  for (const auto& server : this->servers) server.ask("delete memcachedlock:key");
  sim::sleep(10s - 10ms);
  EXPECT_FALSE(lost.stop_requested());
  sim::sleep(20ms);  // the first renewal
  EXPECT_TRUE(lost.stop_requested());
  EXPECT_EQ(lock.release(), mcl::Release::lost);
}

TEST(RLock, IsNotEnteredAgainAtAnotherServerList) {
  const sim::Server one, other;
  const sim::Process holder([&] {
    mcl::with_lock(mcl::MemcachedClient(other.address()), "key", [] { sim::sleep(10s); })();
  });
  sim::sleep(1s);
  mcl::RLock outer(mcl::MemcachedClient(one.address()), "key");
  outer.lock();
  EXPECT_FALSE(mcl::RLock(mcl::MemcachedClient(other.address()), "key").try_lock())
      << "two holders";
}

}  // namespace
}  // namespace lock_test
