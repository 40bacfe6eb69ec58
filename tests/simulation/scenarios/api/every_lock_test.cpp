// What all types of lock have in common, in a thread and on an event loop, and with fixed and
// renewed leases.
#include <cerrno>
#include <shared_mutex>
#include <vector>

#include "event_loop.hpp"
#include "three_servers.hpp"
#include "wire/record.hpp"

namespace every_lock_test {
namespace {

using event_loop::Limit, event_loop::LockRef;
using mcl::EventKind, mcl::GiveUp, mcl::Release;

enum class Class { lock, rlock, zlock, majority_lock, lock_set };

struct Case {
  std::string name;
  Class type;
  bool majority = false;
  bool is_on_loop = false;
  bool renew = false;

  /// The last key is the one that a set acquires last.
  [[nodiscard]] std::vector<std::string> keys() const {
    if (type == Class::lock_set) return {"c", "a", "b", "last"};
    return {"last"};
  }
  friend std::ostream& operator<<(std::ostream& out, const Case& one) { return out << one.name; }
};

/// Returns the cases for which `fits` is true.
auto cases(bool (*fits)(const Case&)) {
  std::vector<Case> all;
  for (const Case& one :
       std::initializer_list<Case>{{"Lock", Class::lock},
                                   {"RLock", Class::rlock},
                                   {"ZLock", Class::zlock},
                                   {"LockSet", Class::lock_set},
                                   {"LockWithMajority", Class::lock, true},
                                   {"RLockWithMajority", Class::rlock, true},
                                   {"MajorityLock", Class::majority_lock, true},
                                   {"LockSetWithMajority", Class::lock_set, true}}) {
    for (const bool renew : {false, true}) {
      const std::string name = (renew ? "Renewed" : "") + one.name;
      all.push_back({name + "InAThread", one.type, one.majority, false, renew});
      all.push_back({name + "OnALoop", one.type, one.majority, true, renew});
    }
  }
  std::erase_if(all, std::not_fn(fits));
  return testing::ValuesIn(all);
}

/// The lock object of a case. Its calls block, whether a thread or an event loop does the work.
class AnyLock {
 public:
  AnyLock(const Case& of, const mcl::MemcachedClient& client, mcl::LockOptions options = {})
      : is_on_loop_(of.is_on_loop), ref_(make(of, client, std::move(options))) {}

  bool acquire(Limit limit = {}, const std::stop_token& stop = {}) const {
    if (!is_on_loop_) {
      return ref_.visit([&](auto& lock) {
        if (limit) return lock.try_lock_for(*limit, stop);
        lock.lock(stop);
        return true;
      });
    }
    auto started = event_loop::acquire(ref_, limit);
    const std::stop_callback cancel(stop, [&] { started.operation().cancel(); });
    return started.get();
  }
  [[nodiscard]] bool extend() const {
    if (is_on_loop_) return event_loop::extend(ref_).get();
    return ref_.visit([](auto& lock) { return lock.extend(); });
  }
  [[nodiscard]] Release release() const {
    if (is_on_loop_) return event_loop::release(ref_).get();
    return ref_.visit([](auto& lock) { return lock.release(); });
  }
  [[nodiscard]] bool owns_lock() const {
    return ref_.visit([](auto& lock) { return lock.owns_lock(); });
  }
  [[nodiscard]] mcl::Lease lease() const {
    return ref_.visit([](auto& lock) { return lock.lease(); });
  }
  [[nodiscard]] LockRef ref() const { return ref_; }

 private:
  template <class Lock>
  LockRef keep(Lock lock) {
    const auto kept = std::make_shared<Lock>(std::move(lock));
    object_ = kept;
    return *kept;
  }
  LockRef make(const Case& of, const mcl::MemcachedClient& client, mcl::LockOptions options) {
    options.renew = of.renew;
    options.majority = of.majority && of.type != Class::majority_lock;
    const std::string key = of.keys().back();
    if (of.type == Class::lock) return keep(mcl::Lock(client, key, options));
    if (of.type == Class::rlock) return keep(mcl::RLock(client, key, options));
    if (of.type == Class::majority_lock) return keep(mcl::MajorityLock(client, key, options));
    if (of.type == Class::lock_set) return keep(mcl::LockSet(client, of.keys(), options));
    return keep(mcl::ZLock<std::range_error>(client, key,
                                             {.timeout = options.timeout,
                                              .renew = options.renew,
                                              .on_unavailable = options.on_unavailable,
                                              .max_wait = options.max_wait,
                                              .max_hold = options.max_hold}));
  }

  bool is_on_loop_;
  std::shared_ptr<void> object_;
  LockRef ref_;
};

class EveryLock : public ThreeServers, public testing::WithParamInterface<Case> {
 protected:
  [[nodiscard]] AnyLock make(mcl::LockOptions options = {}) const {
    return {GetParam(), client, std::move(options)};
  }
  [[nodiscard]] sim::Process hold_last_key(sim::Time time) const {
    return hold_elsewhere("last", time, GetParam().majority);
  }
  /// Returns how many of the keys another process can acquire at once.
  [[nodiscard]] int free_keys(mcl::Mode mode = mcl::Mode::exclusive) const {
    int count = 0;
    sim::Process([&] {
      for (const std::string& key : GetParam().keys()) {
        mcl::Lock lock(new_client(), key, {.mode = mode, .majority = GetParam().majority});
        if (lock.try_lock() && lock.release() == Release::released) ++count;
      }
    }).join();
    return count;
  }
  /// Returns how many entries of this process the servers have, as holders or as waiters.
  [[nodiscard]] int own_entries() const {
    int count = 0;
    for (const std::string& key : GetParam().keys()) {
      for (const char* const replica : {"", "^1^", "^2^"}) {
        for (const sim::Server& server : servers) {
          const std::string text = server.get("memcachedlock:" + (replica + key));
          const auto record = mcl::detail::Record::parse(text);
          if (!record) continue;
          for (const auto& entry : record->entries)
            count += entry.label().starts_with("p0:") ? 1 : 0;
        }
      }
    }
    return count;
  }
  /// Calls `interrupt` with delays that reach each step of an acquire: of free keys, of a key that
  /// stays held, and of one that is released meanwhile. No entry may be left afterwards.
  void at_each_step(const std::function<void(sim::Time)>& interrupt) const {
    for (const sim::Time held_for : {0ms, 100ms, 3ms}) {
      for (sim::Time delay = 0s; delay < 8ms; delay += sim::between(50us, 1ms) + delay / 4) {
        std::optional<sim::Process> holder;
        if (held_for > 0s) holder = hold_last_key(held_for);
        interrupt(delay);
        sim::sleep(20ms);
        EXPECT_EQ(own_entries(), 0) << delay.count() << " ns, held for " << held_for.count();
      }
    }
    EXPECT_EQ(free_keys(), keys);
  }
  void pause_servers(sim::Time time) {
    for (sim::Server& server : servers) server.pause(time);
  }

  const int keys = static_cast<int>(GetParam().keys().size());
};

TEST_P(EveryLock, ReleaseReportsABreakAfterTheWaitersHaveFinished) {
  const AnyLock lock = make();
  ASSERT_TRUE(lock.acquire());
  std::vector<sim::Process> waiters;
  for (const std::string& key : GetParam().keys()) {
    waiters.emplace_back([this, key] {
      mcl::with_lock(new_client(), key, [] {}, {.majority = GetParam().majority})();
    });
  }
  sim::sleep(310ms);
  ASSERT_TRUE(lock.extend());  // shows the holder its waiters
  sim::sleep(10ms);
  for (const std::string& key : GetParam().keys())
    (void)mcl::break_lock(client, mcl::inspect(client, key).value());
  waiters.clear();
  EXPECT_EQ(lock.release(), Release::lost);
}

TEST_P(EveryLock, RetriesUntilTheServersAreBack) {
  const AnyLock lock = make({.on_unavailable = mcl::OnUnavailable::retry});
  const sim::Process other = hold_last_key(8s);
  const std::jthread stall([&] {
    sim::sleep(sim::between(1us, 1s));
    for (sim::Server& server : servers) server.pause(5s);
  });
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { EXPECT_TRUE(lock.acquire(30s)); }), 7s, 10s));
  EXPECT_EQ(lock.release(), Release::released);
}

TEST_P(EveryLock, RetriesOnlyUntilItsLimit) {
  const AnyLock lock = make({.on_unavailable = mcl::OnUnavailable::retry});
  const sim::Process other = hold_last_key(12s);
  for (sim::Server& server : servers) server.pause(3s);
  EXPECT_FALSE(lock.acquire(10s)) << "the servers are back by then";
  other.join();
  for (sim::Server& server : servers) server.stop();
  for (const sim::Time limit : {0s, 10s}) {
    const auto acquire = [&] { EXPECT_THROW(lock.acquire(limit), mcl::Unavailable); };
    EXPECT_TRUE(sim::is_within(sim::time_of(acquire), limit, limit + 50ms));
  }
}
class EveryLockInAThread : public EveryLock {};
class EveryLockOnALoop : public EveryLock {};
class EveryLockWithLockOptions : public EveryLock {};
class EveryFixedLock : public EveryLock {};
class EveryRenewedLock : public EveryLock {};

INSTANTIATE_TEST_SUITE_P(, EveryLock, cases([](const Case&) { return true; }),
                         testing::PrintToStringParamName());
INSTANTIATE_TEST_SUITE_P(, EveryLockInAThread,
                         cases([](const Case& one) { return !one.is_on_loop; }),
                         testing::PrintToStringParamName());
INSTANTIATE_TEST_SUITE_P(, EveryLockOnALoop, cases([](const Case& one) { return one.is_on_loop; }),
                         testing::PrintToStringParamName());
INSTANTIATE_TEST_SUITE_P(, EveryLockWithLockOptions,
                         cases([](const Case& one) { return one.type != Class::zlock; }),
                         testing::PrintToStringParamName());
INSTANTIATE_TEST_SUITE_P(, EveryFixedLock, cases([](const Case& one) { return !one.renew; }),
                         testing::PrintToStringParamName());
INSTANTIATE_TEST_SUITE_P(, EveryRenewedLock, cases([](const Case& one) { return one.renew; }),
                         testing::PrintToStringParamName());

TEST_P(EveryLock, HasOneHolderAmongThreadsAndProcesses) {
  int turns = 0;
  const auto take_turns = [&](const mcl::MemcachedClient& own) {
    const AnyLock lock(GetParam(), own);
    for (int turn = 0; turn < 3; ++turn) {
      ASSERT_TRUE(lock.acquire());
      const int before = turns;
      sim::sleep(sim::between(100us, 50ms));
      EXPECT_EQ(turns++, before);
      EXPECT_EQ(lock.release(), Release::released);
    }
  };
  const auto two_threads = [&] {
    const mcl::MemcachedClient own = new_client();
    const std::jthread second([&] { take_turns(own); });
    take_turns(own);
  };
  const sim::Time time = sim::time_of([&] {
    const sim::Process second(two_threads);
    two_threads();
  });
  EXPECT_EQ(turns, 12);
  EXPECT_TRUE(sim::is_within(time, 0s, 2s));
}

TEST_P(EveryLock, HoldsAllKeysUntilItsReleaseAndReportsEachOnce) {
  const AnyLock lock = make();
  ASSERT_TRUE(lock.acquire(0s));
  const mcl::Lease lease = lock.lease();
  EXPECT_TRUE(lock.owns_lock());
  EXPECT_TRUE(sim::is_within(lease.remaining(), 29s, 30s));
  EXPECT_EQ(std::ssize(lease.fencing_tokens()), GetParam().majority ? 3 * keys : keys);
  EXPECT_EQ(free_keys(), 0);
  EXPECT_EQ(lock.release(), Release::released);
  EXPECT_EQ(own_entries(), 0);
  EXPECT_FALSE(lock.owns_lock() || lease.owns_lock() || lease.lost().stop_requested());
  EXPECT_THROW((void)lock.release(), std::system_error);
  EXPECT_THROW((void)lock.extend(), std::system_error);
  EXPECT_EQ(recorder->count(EventKind::acquired), keys);
  EXPECT_EQ(recorder->count(EventKind::released), keys);
  EXPECT_EQ(recorder->count(EventKind::contended) + recorder->count(EventKind::given_up), 0);
}

TEST_P(EveryFixedLock, WaitsLongerThanItsLeaseAndThenHasAWholeOne) {
  const sim::Process holder = hold_last_key(25s);
  const AnyLock lock = make({.timeout = 10s});
  EXPECT_TRUE(sim::is_within(sim::time_of([&] { lock.acquire(); }), 24'990ms, 25'100ms));
  sim::sleep(200ms);
  EXPECT_TRUE(sim::is_within(lock.lease().remaining(), 9s, 10s));
  EXPECT_EQ(free_keys(), 0);
  EXPECT_EQ(recorder->count(EventKind::contended), 1);
  EXPECT_EQ(recorder->count(EventKind::acquired), keys);
  EXPECT_EQ(recorder->count(EventKind::extended) + recorder->count(EventKind::lost), 0);
}

TEST_P(EveryLock, GivesUpAtItsLimitAndKeepsNothing) {
  const sim::Process holder = hold_last_key(20s);
  const AnyLock lock = make({.max_wait = 2s});
  for (const sim::Time limit : {0s, 1s, 3s}) {
    const sim::Time time = sim::time_of([&] { EXPECT_FALSE(lock.acquire(limit)); });
    EXPECT_TRUE(sim::is_within(time, limit, limit + 30ms));
  }
  const sim::Time time = sim::time_of([&] { EXPECT_THROW(lock.acquire(), mcl::TimedOut); });
  EXPECT_TRUE(sim::is_within(time, 2s, 2'030ms));
  sim::sleep(20ms);
  EXPECT_EQ(own_entries(), 0);
  EXPECT_EQ(recorder->count(GiveUp::timed_out), 4);
  EXPECT_EQ(recorder->count(EventKind::acquired), recorder->count(EventKind::released));
}

TEST_P(EveryLock, IsFreeForItsNextTryAfterAFailedOne) {
  const AnyLock lock = make();
  for (sim::Time time = 1ms; time < 8ms; time += sim::between(200us, 2ms)) {
    const sim::Process holder = hold_last_key(time);
    while (holder.is_alive()) {
      EXPECT_TRUE(!lock.acquire(0s) || lock.release() == Release::released);
    }
    ASSERT_TRUE(lock.acquire(0s));
    EXPECT_EQ(lock.release(), Release::released);
  }
}

TEST_P(EveryLock, EndsAWaitAtOnceIfItIsCancelled) {
  const sim::Process holder = hold_last_key(20s);
  std::stop_source source;
  const sim::Time delay = sim::between(100ms, 15s);
  const std::jthread canceller([&] {
    sim::sleep(delay);
    source.request_stop();
  });
  const sim::Time time =
      sim::time_of([&] { EXPECT_THROW(make().acquire({}, source.get_token()), mcl::Cancelled); });
  EXPECT_TRUE(sim::is_within(time, delay, delay + 20ms));
  EXPECT_EQ(recorder->count(GiveUp::cancelled), 1);
}

TEST_P(EveryLock, KeepsNothingIfItIsCancelledAtAnyStep) {
  const AnyLock lock = make();
  at_each_step([&](sim::Time delay) {
    std::stop_source source;
    const std::jthread canceller([&] {
      sim::sleep(delay);
      source.request_stop();
    });
    try {
      lock.acquire({}, source.get_token());
      EXPECT_EQ(lock.release(), Release::released);
    } catch (const mcl::Cancelled&) {
      EXPECT_FALSE(lock.owns_lock());
    }
  });
  EXPECT_EQ(recorder->count(EventKind::acquired), recorder->count(EventKind::released));
}

TEST_P(EveryLockOnALoop, KeepsNothingIfAnAcquireIsAbandonedAtAnyStep) {
  at_each_step([&](sim::Time delay) {
    const AnyLock lock = make();
    const auto started = event_loop::acquire(lock.ref());
    sim::sleep(delay);
    started.operation().abandon_and_wait();
  });
  EXPECT_EQ(recorder->count(EventKind::acquired), recorder->count(EventKind::released));
}

TEST_P(EveryLockOnALoop, KeepsNothingIfAReleaseOrAnExtensionIsAbandonedAtAnyStep) {
  at_each_step([&](sim::Time delay) {
    const AnyLock lock = make();
    lock.acquire();
    const auto abandon = [&](const auto& started) {
      sim::sleep(delay / 2);
      started.operation().abandon_and_wait();
    };
    sim::chance(0.5) ? abandon(event_loop::release(lock.ref()))
                     : abandon(event_loop::extend(lock.ref()));
  });
  EXPECT_EQ(recorder->count(EventKind::acquired), recorder->count(EventKind::released));
}

TEST_P(EveryLock, KeepsNothingIfTheServersAnswerTooLate) {
  const AnyLock lock = make();
  lock.acquire();
  ASSERT_EQ(lock.release(), Release::released);
  pause_servers(5s);
  const sim::Time time = sim::time_of([&] { EXPECT_THROW(lock.acquire(), mcl::Unavailable); });
  EXPECT_TRUE(sim::is_within(time, 1s, 2'100ms));
  EXPECT_EQ(recorder->count(GiveUp::unavailable), 1);
  sim::sleep(10s);
  EXPECT_EQ(own_entries(), 0);
}

TEST_P(EveryFixedLock, BeginsANewLeaseByExtend) {
  const AnyLock lock = make();
  lock.acquire();
  const auto tokens = lock.lease().fencing_tokens();
  for (int times = 1; times <= 3; ++times) {
    sim::sleep(20s);
    EXPECT_TRUE(lock.extend());
    EXPECT_TRUE(sim::is_within(lock.lease().remaining(), 29s, 30s));
    EXPECT_EQ(recorder->count(EventKind::extended), times * keys);
  }
  EXPECT_EQ(free_keys(), 0);
  EXPECT_EQ(lock.lease().fencing_tokens(), tokens);
}

TEST_P(EveryFixedLock, KeepsItsOldLeaseIfExtendIsNotAnswered) {
  const AnyLock lock = make();
  lock.acquire();
  pause_servers(10s);
  const sim::Time time = sim::time_of([&] { EXPECT_THROW((void)lock.extend(), mcl::Unavailable); });
  EXPECT_TRUE(sim::is_within(lock.lease().remaining() + time, 29'900ms, 30s));
  sim::sleep(20s - time);
  EXPECT_TRUE(lock.extend());
  EXPECT_EQ(lock.release(), Release::released);
}

TEST_P(EveryFixedLock, IsLostAtTheEndOfItsLease) {
  const AnyLock lock = make();
  lock.acquire();
  const std::stop_token lost = lock.lease().lost();
  sim::sleep(29s);
  EXPECT_FALSE(lost.stop_requested());
  sim::sleep(1s);
  EXPECT_TRUE(lost.stop_requested());
  EXPECT_FALSE(lock.owns_lock());
  EXPECT_FALSE(lock.extend());
  EXPECT_EQ(lock.release(), Release::lost);
  EXPECT_EQ(recorder->count(EventKind::lost), keys);
  EXPECT_TRUE(lock.acquire(5s));
}

TEST_P(EveryRenewedLock, IsRenewedUntilTheServersHang) {
  const AnyLock lock = make({.timeout = 10s});
  lock.acquire();
  const std::stop_token lost = lock.lease().lost();
  sim::sleep(35s);
  EXPECT_EQ(free_keys(), 0);
  EXPECT_FALSE(lost.stop_requested());
  pause_servers(15s);
  sim::sleep(10s);
  EXPECT_TRUE(lost.stop_requested());
  sim::sleep(15s);
  EXPECT_EQ(lock.release(), Release::lost);
  EXPECT_EQ(recorder->count(EventKind::lost), keys);
}

TEST_P(EveryRenewedLock, CountsMaxHoldFromTheEndOfItsWaitOrFromExtend) {
  const AnyLock lock = make({.timeout = 6s, .max_hold = 20s});
  for (const bool extends : {false, true}) {
    const sim::Process holder = hold_last_key(25s);
    lock.acquire();
    if (extends) {
      sim::sleep(15s);
      EXPECT_TRUE(lock.extend());
    }
    const std::stop_token lost = lock.lease().lost();
    sim::sleep(17s);
    EXPECT_FALSE(lost.stop_requested());
    sim::sleep(3'050ms);
    EXPECT_TRUE(lost.stop_requested());
    EXPECT_FALSE(lock.owns_lock());
    EXPECT_EQ(lock.release(), Release::lost);
  }
}

TEST_P(EveryLock, LeavesErrnoAsItIs) {
  const AnyLock lock = make();
  errno = EDOM;
  lock.acquire();
  EXPECT_TRUE(lock.extend());
  EXPECT_EQ(errno, EDOM);
  for (sim::Server& server : servers) server.stop();
  errno = EDOM;
  EXPECT_THROW((void)lock.extend(), mcl::Unavailable);
  EXPECT_EQ(errno, EDOM);
  EXPECT_EQ(lock.release(), Release::unavailable);
  EXPECT_EQ(errno, EDOM);
  EXPECT_THROW(lock.acquire(), mcl::Unavailable);
  EXPECT_EQ(errno, EDOM);
}

TEST_P(EveryLockWithLockOptions, CountsAtLeastFromTheEndOfItsWait) {
  const sim::Process holder = hold_last_key(7s);
  const AnyLock lock = make({.at_least = 10s});
  lock.acquire();
  EXPECT_EQ(lock.release(), Release::released);
  sim::sleep(9'800ms);
  EXPECT_EQ(free_keys(), 0);
  EXPECT_FALSE(lock.acquire(0s));
  sim::sleep(400ms);
  EXPECT_EQ(free_keys(), keys);
}

TEST_P(EveryLockWithLockOptions, IgnoresAtLeastAfterAFailedAcquireOrAWaiver) {
  const AnyLock lock = make({.at_least = 10s});
  const sim::Process holder = hold_last_key(2s);
  EXPECT_FALSE(lock.acquire(1s));
  holder.join();
  ASSERT_TRUE(lock.acquire(0s));
  lock.ref().visit([](auto& object) { object.waive_at_least(); });
  EXPECT_EQ(lock.release(), Release::released);
  EXPECT_EQ(free_keys(), keys);
}

TEST_P(EveryLockWithLockOptions, AdmitsOnlyReadersInSharedMode) {
  const AnyLock lock = make({.mode = mcl::Mode::shared});
  lock.acquire();
  EXPECT_EQ(free_keys(mcl::Mode::shared), keys);
  EXPECT_EQ(free_keys(), 0);
}

TEST_P(EveryLockInAThread, WorksWithSharedLock) {
  const AnyLock lock = make();
  lock.ref().visit([&](auto& object) {
    std::shared_lock reader(object);
    EXPECT_EQ(free_keys(mcl::Mode::shared), keys);
    EXPECT_EQ(free_keys(), 0);
    reader.unlock();
    const sim::Process writer = hold_last_key(3s);
    EXPECT_FALSE(reader.try_lock());
    EXPECT_FALSE(reader.try_lock_for(1s));
    EXPECT_TRUE(reader.try_lock_until(std::chrono::steady_clock::now() + 3s));
    reader.unlock();
    const std::lock_guard exclusive(object);
    EXPECT_EQ(free_keys(mcl::Mode::shared), 0);
  });
}

}  // namespace
}  // namespace every_lock_test
