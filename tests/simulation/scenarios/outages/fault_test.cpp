// Fault: the connection to memcached breaks, stalls or lies at any byte of a request or reply.
// Promises:
// - There is one holder within a lease.
// - Each call ends within its time limit, with a clear outcome.
// - No request reads the reply to another, and nothing is leaked.
// - The lock can be acquired again once its lease is over.
#include <algorithm>

#include "scenario.hpp"
#include "simulator/scheduler.hpp"
#include "support/fault_proxy.hpp"
#include "support/lock_once.hpp"
#include "support/recorder.hpp"

namespace fault_test {
namespace {

using Fault = FaultProxy::Fault;

/// One operation of a lock. `prepare` runs on a good network, and `run` on a bad one.
struct Operation {
  const char* name;
  void (*prepare)(mcl::RLock& lock);
  /// Returns whether memcached has answered.
  bool (*run)(mcl::RLock& lock);
  bool joins = false;  ///< Another process of the same named owner holds the lock.

  friend std::ostream& operator<<(std::ostream& out, const Operation& one) {
    return out << one.name;
  }
};

void nothing(mcl::RLock& /*lock*/) {}
void hold(mcl::RLock& lock) { lock.lock(); }
void hold_and_release(mcl::RLock& lock) {
  lock.lock();
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

bool acquire(mcl::RLock& lock) {
  lock.lock();
  return true;
}
bool extend(mcl::RLock& lock) {
  EXPECT_TRUE(lock.extend());
  return true;
}
bool release(mcl::RLock& lock) {
  const auto outcome = lock.release();
  EXPECT_NE(outcome, mcl::Release::lost);
  return outcome != mcl::Release::unavailable;
}

constexpr Operation operations[]{{"Acquire", nothing, acquire},
                                 {"Extend", hold, extend},
                                 {"Release", hold, release},
                                 {"AcquireAgain", hold_and_release, acquire},
                                 {"Join", nothing, acquire, true}};

const auto protocols = testing::Values(mcl::Protocol::text, mcl::Protocol::binary);
std::string name_of(mcl::Protocol protocol) {
  return protocol == mcl::Protocol::text ? "Text" : "Binary";
}

/// The parameters are the operation, the protocol, and a fault that strikes at a byte.
class FaultAtEveryByte
    : public testing::TestWithParam<std::tuple<Operation, mcl::Protocol, Fault>> {
 protected:
  /// Runs the operation with the fault after so many bytes. Returns whether the fault has struck.
  bool run_with_fault(const std::string& key, std::size_t after) {
    const mcl::MemcachedClient client(proxy.address(), {.protocol = std::get<1>(GetParam())});
    expect_no_mixed_answers(client);
    mcl::RLock lock(client, key, options);
    operation.prepare(lock);
    const bool held_before = lock.owns_lock();
    proxy.arm({.fault = fault, .after = after});
    const sim::Time begin = sim::now();
    bool answered = false;
    try {
      answered = operation.run(lock);
    } catch (const mcl::Unavailable& error) {
      EXPECT_EQ(error.key(), key);
      EXPECT_EQ(error.server(), proxy.address());
      EXPECT_EQ(lock.owns_lock(), held_before);
    }
    const bool struck = proxy.struck();
    proxy.heal();
    EXPECT_TRUE(answered || struck);
    const sim::Time limit = is_held && struck ? 1s : 0s;
    EXPECT_TRUE(sim::is_within(sim::now() - begin, limit, limit + 20ms));

    if (lock.owns_lock()) {
      EXPECT_FALSE(mcl::Lock(mcl::MemcachedClient(server.address()), key).try_lock());
      EXPECT_EQ(lock.release(), mcl::Release::released);
    }
    expect_no_mixed_answers(client);
    return struck;
  }
  /// Locks another key over the same connections. Its requests must get their own answers.
  void expect_no_mixed_answers(const mcl::MemcachedClient& client) {
    mcl::Lock control(client, "control");
    EXPECT_TRUE(control.try_lock());
    EXPECT_LT(last_control_token, control.fencing_token());
    last_control_token = control.fencing_token();
    EXPECT_EQ(control.release(), mcl::Release::released);
  }

  const Operation operation = std::get<0>(GetParam());
  const Fault fault = std::get<2>(GetParam());
  const bool is_held = fault == Fault::hold_request || fault == Fault::hold_reply;
  const mcl::LockOptions options{.owner = operation.joins ? mcl::OwnerId::named("several processes")
                                                          : mcl::OwnerId::this_thread()};
  sim::Server server;
  FaultProxy proxy{server.port()};
  mcl::FencingToken last_control_token;
};

TEST_P(FaultAtEveryByte, KeepsThePromises) {
  // A run takes every seventh byte of holds and joins, which cost most. The seed chooses the first.
  const std::size_t step = is_held || operation.joins ? 7 : 1;
  const mcl::MemcachedClient direct(server.address());
  std::vector<std::string> keys;
  bool struck = true;
  for (std::size_t after = sim::below(step); struck; after += step) {
    const std::string key = keys.emplace_back(fmt::format("key{:03}", after));
    sim::note("the fault comes after {} bytes", after);
    mcl::RLock member(direct, key, options);
    if (operation.joins) member.lock();
    // The process is killed, so that none of its later requests meets the next fault.
    sim::Process([&] {
      struck = run_with_fault(key, after);
      sim::this_process::kill();
    }).join();
    EXPECT_TRUE(struck || after >= std::string_view("STORED\r\n").size()) << "it did not strike";
  }
  sim::sleep(34s);
  for (const std::string& key : keys) EXPECT_TRUE(mcl::Lock(direct, key).try_lock()) << key;
}

INSTANTIATE_TEST_SUITE_P(, FaultAtEveryByte,
                         testing::Combine(testing::ValuesIn(operations), protocols,
                                          testing::Values(Fault::cut_request, Fault::cut_reply,
                                                          Fault::hold_request, Fault::hold_reply)),
                         [](const auto& setting) {
                           const Fault fault = std::get<2>(setting.param);
                           const std::string where = fault == Fault::cut_request    ? "CutRequest"
                                                     : fault == Fault::cut_reply    ? "CutReply"
                                                     : fault == Fault::hold_request ? "HoldRequest"
                                                                                    : "HoldReply";
                           return std::get<0>(setting.param).name + where +
                                  name_of(std::get<1>(setting.param));
                         });

class Faults : public testing::TestWithParam<mcl::Protocol> {
 protected:
  [[nodiscard]] mcl::MemcachedClient client() const {
    return mcl::MemcachedClient(proxy.address(), {.protocol = GetParam()});
  }
  sim::Server server;
  FaultProxy proxy{server.port()};
};

// Fault: a reply comes one byte at a time, each well within the limit of a wait. Promise: the
// request ends at its limit all the same, or after twice that time on a new connection.
TEST_P(Faults, AReplyThatDripsIsCutOff) {
  const auto shared = client();
  mcl::Lock other(shared, "other");
  other.lock();
  proxy.arm({.fault = Fault::drip_reply, .pause = 100ms});
  const auto is_cut_off = [](const std::function<void()>& call) {
    return sim::is_within(sim::time_of(call), 1s, 2'110ms);
  };
  EXPECT_TRUE(
      is_cut_off([&] { EXPECT_THROW(lock_once(mcl::Lock(shared, "key")), mcl::Unavailable); }));
  EXPECT_TRUE(is_cut_off([&] { EXPECT_THROW((void)other.extend(), mcl::Unavailable); }));
  EXPECT_TRUE(other.owns_lock());
  EXPECT_TRUE(is_cut_off([&] { EXPECT_EQ(other.release(), mcl::Release::unavailable); }));
}

// Fault: the reply to a renewal comes one byte at a time. Promise: the holder is notified of its
// loss in time, and leases at other servers are renewed.
TEST_P(Faults, ARenewalThatDripsHarmsNoOtherLease) {
  const sim::Server healthy;
  const auto recorder = std::make_shared<Recorder>();
  mcl::Lock good(
      mcl::MemcachedClient(healthy.address(), {.protocol = GetParam(), .observer = recorder}),
      "key", {.renew = true});
  mcl::Lock bad(client(), "key", {.renew = true});
  good.lock();
  bad.lock();
  const auto lost = bad.lost();
  proxy.arm({.fault = Fault::drip_reply, .pause = 300ms});
  sim::sleep(29'490ms);
  EXPECT_FALSE(lost.stop_requested());
  sim::sleep(20ms);
  EXPECT_TRUE(lost.stop_requested());
  EXPECT_FALSE(bad.owns_lock());
  sim::sleep(500ms);
  EXPECT_EQ(recorder->count(mcl::EventKind::extended), 3);
  EXPECT_EQ(good.release(), mcl::Release::released);
}

// Fault: connections are refused, never answered, not read, or answered with garbage. Promise: the
// error names key and server. When the fault is over, the same client works again.
TEST_P(Faults, TroubleEndsWithAClearErrorAndIsForgotten) {
  const std::vector<FaultProxy::Plan> plans{
      {.fault = Fault::refuse},
      {.fault = Fault::silent},
      {.fault = Fault::stop_reading},
      {.fault = Fault::garbage, .text = "hello\r\n"},
      {.fault = Fault::garbage, .text = std::string(100'000, 'x')},
      {.fault = Fault::garbage, .text = std::string(4096, '\0')},
      {.fault = Fault::garbage, .text = "VALUE k 0 99999999999 1\r\n"},
      {.fault = Fault::garbage, .text = "VALUE \r\nEND\r\nEND\r\nSTORED\r\n"},
      {.fault = Fault::garbage, .text = "SERVER_ERROR out of luck\r\n"},
      {.fault = Fault::garbage, .text = "ERROR\r\n"},
  };
  const auto shared = client();
  for (std::size_t i = 0; i < plans.size(); ++i) {
    const std::string key = "key" + std::to_string(i);
    proxy.arm(plans[i]);
    const auto fresh = client();
    const sim::Time begin = sim::now();
    try {
      lock_once(mcl::Lock(fresh, key));
      ADD_FAILURE() << key << " was locked";
    } catch (const mcl::Error& error) {
      EXPECT_EQ(error.key(), key);
      EXPECT_EQ(error.server(), proxy.address());
    }
    EXPECT_TRUE(sim::is_within(sim::now() - begin, 0s, 2'010ms)) << key;
    proxy.heal();
    for (const auto& one : {fresh, shared}) {
      mcl::Lock lock(one, key);
      EXPECT_TRUE(lock.try_lock()) << key;
      EXPECT_EQ(lock.release(), mcl::Release::released);
    }
  }
}

// Fault: replies are late, but within the limit. Promise: each call succeeds.
TEST_P(Faults, ALateReplyIsAReply) {
  // Up to five round trips share one limit when the first client makes the server's item.
  proxy.arm({.fault = Fault::delay_reply, .pause = 150ms});
  mcl::Lock lock(client(), "key");
  lock.lock();
  EXPECT_TRUE(lock.extend());
  EXPECT_EQ(lock.release(), mcl::Release::released);
}

// Fault: an acquire is carried out, and its reply is lost. Promise: its entry is removed once the
// network is good again.
TEST_P(Faults, AnAcquireWithoutReplyIsTakenAwayAgain) {
  const auto shared = client();
  warm_up(shared);  // so the next request is the acquire itself
  proxy.arm({.fault = Fault::hold_reply});
  EXPECT_THROW(lock_once(mcl::Lock(shared, "key")), mcl::Unavailable);
  EXPECT_NE(server.get("memcachedlock:key"), "");
  proxy.heal();
  sim::sleep(35ms);
  EXPECT_EQ(server.get("memcachedlock:key"), "");
}

/// Returns how many other threads the calling process has.
int other_threads() {
  std::size_t newest = 0;
  std::jthread([&] { newest = sim::running->number; }).join();
  int count = 0;
  for (std::size_t number = sim::running->number + 1; number < newest; ++number) {
    const sim::Thread& thread = sim::thread_by_number(number);
    if (&thread.process == &sim::running->process && !thread.has_ended) ++count;
  }
  return count;
}

std::ptrdiff_t open_descriptors() {
  return std::ranges::count_if(sim::running->process.files,
                               [](const auto& file) { return file != nullptr; });
}

// Fault: many connections break. Promise: neither descriptors nor threads are leaked.
class Leaks : public Faults {};

TEST_P(Leaks, NothingIsLeaked) {
  sim::Process([&] {
    {
      // Without notifications, because their socket stays open.
      const mcl::MemcachedClient broken(proxy.address(), {.protocol = GetParam(), .notify = false});
      for (const Fault fault :
           {Fault::cut_reply, Fault::hold_reply, Fault::refuse, Fault::garbage}) {
        for (int round = 0; round < 3; ++round) {
          proxy.heal();
          warm_up(broken);
          proxy.arm({.fault = fault, .after = 10, .text = "x\r\n"});
          try {
            (void)mcl::Lock(broken, "key", {.renew = true}).try_lock();
          } catch (const mcl::Error&) {
          }
        }
      }
      EXPECT_GT(other_threads(), 0);
    }
    // Removals are tried for 78 s. Then the threads end after 10 s without work.
    sim::sleep(90s);
    EXPECT_EQ(other_threads(), 0);
    EXPECT_EQ(open_descriptors(), 0);
  }).join();
}

const auto of_protocol = [](const auto& setting) { return name_of(setting.param); };
INSTANTIATE_TEST_SUITE_P(, Faults, protocols, of_protocol);
INSTANTIATE_TEST_SUITE_P(, Leaks, protocols, of_protocol);

}  // namespace
}  // namespace fault_test
