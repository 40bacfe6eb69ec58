// A lease belongs to the holding, not to the lock object or the thread that uses it.
#include <optional>
#include <set>

#include "scenario.hpp"
#include "support/lock_types.hpp"
#include "support/recorder.hpp"

namespace holding_test {
namespace {

template <class AnyLock>
class Holding : public testing::Test {
 protected:
  using Options = typename OptionsOf<AnyLock>::Type;
  AnyLock make(std::chrono::milliseconds timeout = 30s, bool renew = false) const {
    Options options;
    options.timeout = timeout;
    options.renew = renew;
    return AnyLock(client, "key", options);
  }

  sim::Server server;
  const std::shared_ptr<Recorder> recorder = std::make_shared<Recorder>();
  const mcl::MemcachedClient client{server.address(), {.observer = recorder}};
};

using AllLocks = testing::Types<mcl::Lock, mcl::RLock, mcl::ZLock<Conflict>>;
TYPED_TEST_SUITE(Holding, AllLocks);

template <class AnyLock>
class ReentrantHolding : public Holding<AnyLock> {};
using ReentrantLocks = testing::Types<mcl::RLock, mcl::ZLock<Conflict>>;
TYPED_TEST_SUITE(ReentrantHolding, ReentrantLocks);

/// For the lock types that take LockOptions.
template <class AnyLock>
class StrictHolding : public Holding<AnyLock> {};
using StrictLocks = testing::Types<mcl::Lock, mcl::RLock>;
TYPED_TEST_SUITE(StrictHolding, StrictLocks);

// Fault: an inner lock with a shorter timeout is extended. Promise: the outer lease is not
// shortened.
TYPED_TEST(Holding, AnExtensionNeverShortensALease) {
  for (const bool renew : {false, true}) {
    auto outer = this->make(30s, renew);
    outer.lock();
    if constexpr (reenters_v<TypeParam>) {
      auto inner = this->make(5s);
      inner.lock();
      EXPECT_TRUE(inner.extend());
      EXPECT_TRUE(sim::is_within(inner.remaining(), 29'990ms, 30s));
    } else {
      EXPECT_TRUE(outer.extend());
    }
    EXPECT_TRUE(sim::is_within(outer.remaining(), 29'990ms, 30s));
    EXPECT_NE(this->server.get("memcachedlock:key").find(":x:30000:"), std::string::npos);
  }
}

// Promise: an extension registers a longer lease at the server, as an acquire does. After a restart
// clients must know how long to wait.
TYPED_TEST(ReentrantHolding, AnExtensionWithALongerTimeoutIsRegistered) {
  auto outer = this->make();
  outer.lock();
  auto inner = this->make(90s);
  inner.lock();
  EXPECT_LE(outer.remaining(), 30s);
  EXPECT_TRUE(inner.extend());
  EXPECT_TRUE(sim::is_within(outer.remaining(), 89'990ms, 90s));
  EXPECT_NE(this->server.get("memcachedlock:^server").find(" 90000 "), std::string::npos);
  // The holding keeps the longer lease when the outer lock extends it.
  sim::sleep(80s);
  EXPECT_TRUE(outer.extend());
  EXPECT_TRUE(sim::is_within(outer.remaining(), 89'990ms, 90s));
}

// Fault: lost() is called for the first time after the lease has ended. Promise: it reports the
// loss.
TYPED_TEST(Holding, LostReportsALeaseThatHasEnded) {
  auto lock = this->make();
  lock.lock();
  sim::sleep(30s);
  EXPECT_FALSE(lock.owns_lock());
  EXPECT_TRUE(lock.lost().stop_requested());
  EXPECT_TRUE(lock.lease().lost().stop_requested());
  EXPECT_EQ(this->recorder->count(mcl::EventKind::lost), 1);
  EXPECT_EQ(lock.release(), mcl::Release::lost);
}

// Promise: a holder that hangs keeps others out for LockOptions::max_hold at most. An extension by
// the holder starts that time again.
TYPED_TEST(StrictHolding, IsRenewedNoLongerThanAsked) {
  TypeParam lock(this->client, "key", {.renew = true, .max_hold = 90s});
  lock.lock();
  const auto lost = lock.lost();
  sim::sleep(sim::between(10s, 89s));
  ASSERT_TRUE(lock.extend());
  const sim::Process other([&] {
    TypeParam next(mcl::MemcachedClient(this->server.address()), "key");
    EXPECT_TRUE(sim::is_within(sim::time_of([&] { next.lock(); }), 90s, 94'500ms));
  });
  sim::sleep(89'490ms);
  EXPECT_FALSE(lost.stop_requested());
  EXPECT_TRUE(sim::is_within(lock.remaining(), 500ms, 520ms));
  sim::sleep(20ms);
  EXPECT_TRUE(lost.stop_requested());
  EXPECT_FALSE(lock.owns_lock());
  other.join();
  EXPECT_EQ(lock.release(), mcl::Release::lost);
}

TEST(Decorated, AZLockUnderALostOneRuns) {
  const sim::Server server;
  const mcl::MemcachedClient client(server.address());
  const auto lease_time = mcl::ZLockOptions().timeout;
  const auto key = [](int) { return "key"; };
  int runs = 0;
  auto inner = mcl::with_zlock<Conflict>(client, key, [&](const mcl::Lease& lease, int) {
    EXPECT_FALSE(lease.owns_lock());
    EXPECT_TRUE(lease.fencing_token());  // the lost lock's token
    return ++runs;
  });
  for (const bool flush : {false, true}) {
    auto outer = mcl::with_zlock<Conflict>(client, key, [&](const mcl::Lease& lease, int argument) {
      EXPECT_TRUE(lease.owns_lock());
      if (flush) server.ask("flush_all");
      sim::sleep(lease_time);
      EXPECT_FALSE(lease.owns_lock());
      return inner(argument);
    });
    const int before = runs;
    EXPECT_EQ(outer(0), before + 1);
  }
  // After the restart guard the owner can acquire locks as before.
  mcl::RLock strict(client, "strict", {.renew = false});
  strict.lock();
  mcl::ZLock<Conflict> lock(client, "key");
  lock.lock();
  EXPECT_TRUE(lock.owns_lock());
  sim::sleep(30s);
  EXPECT_FALSE(lock.owns_lock());
  lock.lock();  // the lost lock is entered again, without protection
  EXPECT_EQ(lock.release(), mcl::Release::unavailable);
  EXPECT_EQ(lock.release(), mcl::Release::lost);
  lock.lock();
  EXPECT_TRUE(lock.owns_lock());
  EXPECT_THROW(strict.lock(), mcl::LeaseLost);
}

/// Acquires and releases a lock whenever it is notified.
struct Curious : mcl::Observer {
  void on_event(const mcl::Event& /*event*/) override { use_client(); }
  void on_round_trip(std::string_view /*server*/, std::chrono::nanoseconds /*time*/) override {
    use_client();
  }
  void use_client() {
    const auto thread = std::this_thread::get_id();
    if (!client || !inside.insert(thread).second) return;
    // The check after an unlock() would call this again, also while `client` is reset.
    mcl::Lock probe(*client, "looked");
    if (probe.try_lock()) (void)probe.release();
    inside.erase(thread);
  }
  std::optional<mcl::MemcachedClient> client;
  std::set<std::thread::id> inside;
};

// Fault: an observer uses the client while it is notified, even of the first contact with a server.
// Promise: nothing hangs.
TEST(Decorated, AnObserverMayAskWhileItIsNotified) {
  sim::Server server;
  const auto curious = std::make_shared<Curious>();
  const mcl::MemcachedClient client(server.address(), {.connections = 2, .observer = curious});
  curious->client = client;
  mcl::Lock before(client, "key");
  before.lock();
  server.restart();
  EXPECT_EQ(before.release(), mcl::Release::released);
  mcl::Lock lock(client, "key", {.renew = true});
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { lock.lock(); }), 29'990ms, 30'100ms));
  sim::sleep(35s);
  EXPECT_EQ(lock.release(), mcl::Release::released);
  curious->client.reset();
}

}  // namespace
}  // namespace holding_test
