// Random work under one fault, so that the delay which it causes has an exact bound.
#include <algorithm>
#include <deque>
#include <string>
#include <vector>

#include "event_loop.hpp"
#include "scenario.hpp"
#include "workload/store.hpp"

namespace delay_test {
namespace {

using sim::between, sim::chance, sim::in_seconds, sim::now, sim::one_of, sim::Time;
using std::chrono::milliseconds;
using workload::Conflict;

/// Servers that have been in use for a while.
struct Servers {
  explicit Servers(std::size_t count) : all(count) {
    for (const sim::Server& server : all) list += (list.empty() ? "" : ",") + server.address();
    mcl::Lock first(mcl::MemcachedClient(list), "first");
    first.lock();
    EXPECT_EQ(first.release(), mcl::Release::released);
    sim::sleep(40s);
    sim::sleep(between(1ms, 1s));
  }

  [[nodiscard]] mcl::MemcachedClient draw_client() const {
    mcl::ClientOptions options;
    options.protocol = chance(0.15) ? mcl::Protocol::binary : mcl::Protocol::text;
    options.connections = one_of({1U, 8U, 8U});
    options.notify = chance(0.8);
    sim::note("plan: {} connections, notify {}", options.connections, options.notify);
    return mcl::MemcachedClient(list, options);
  }

  std::deque<sim::Server> all;
  std::string list;
};

/// Threads of one process that write under ZLocks, while the first server does not answer.
class Outage {
 public:
  void run() {
    sim::note("plan: lease {} ms, renew {}, silent {}, shared keys {}", options_.timeout.count(),
              options_.renew, is_silent_, shares_keys_);
    const sim::Process writers([this] {
      const auto client = servers_.draw_client();
      std::vector<std::jthread> threads;
      for (int left = threads_; left > 0; --left) {
        threads.emplace_back([&, left] { keep_writing(client, shares_keys_ ? 0 : left); });
      }
    });
    sim::sleep(begins_ - now());
    sim::Server& server = servers_.all.front();
    if (is_silent_) {
      sim::partition(&server.host(), sim::anyone, ends_ - now());
    } else {
      server.pause(ends_ - now());
    }
  }

 private:
  static constexpr Time request_limit = 1s;
  static constexpr Time longest_work = 5ms;
  /// For work, for pauses between attempts, and for the other threads.
  static constexpr Time slack = 200ms;

  void keep_writing(const mcl::MemcachedClient& client, int table) {
    while (now() < recovered_ + 300ms) {
      const std::string key = fmt::format("{}-{}", table, sim::below(3));
      const bool is_set = chance(0.2);
      std::vector<std::string> keys{key};
      if (is_set) keys.push_back(key + "-index");
      const bool is_affected = std::ranges::any_of(keys, [&](const std::string& one) {
        return client.server_of(one).to_string() == servers_.all.front().address();
      });
      const Time began = now();
      sim::note("writes {} and {} more", key, keys.size() - 1);
      const bool was_locked = is_set        ? write(client, keys)
                              : chance(0.3) ? write_on_event_loop(client, key)
                                            : write(client, key);
      if (!was_locked && (!is_affected || now() < begins_ || began >= recovered_))
        sim::fail("{} is written without its lock, though its server answers", key);
      check_length(began);
      sim::sleep(between(5ms, 200ms));
    }
  }

  /// Returns whether the transaction that committed had the lock.
  template <class Keys>
  [[nodiscard]] bool write(const mcl::MemcachedClient& client, const Keys& keys) const {
    int conflicts = one_of({0, 0, 1, 2});
    const auto transaction = [&](const mcl::Lease& lease) {
      sim::sleep(between(100us, longest_work));
      if (conflicts-- > 0) throw Conflict();
      return lease.owns_lock();
    };
    const auto keys_of_call = [&] { return keys; };
    return mcl::with_zlock<Conflict>(client, keys_of_call, transaction, options_)();
  }

  [[nodiscard]] bool write_on_event_loop(const mcl::MemcachedClient& client,
                                         const std::string& key) const {
    mcl::ZLock<Conflict> lock(client, key, options_);
    EXPECT_TRUE(event_loop::acquire(lock).get());
    const bool was_locked = lock.lease().owns_lock();
    sim::sleep(between(100us, longest_work));
    try {
      (void)event_loop::extend(lock).get();
    } catch (const mcl::Unavailable&) {
      sim::count("outage: extensions that failed");
    }
    (void)event_loop::release(lock).get();
    return was_locked;
  }

  /// A call must not block if it started after the first slow call had finished. An earlier call
  /// may block for one `operation_timeout`, or for two if other threads are running concurrently.
  /// Shared keys add one `operation_timeout` to both bounds.
  void check_length(Time began) {
    const Time length = now() - began;
    const Time for_others = shares_keys_ ? request_limit : 0s;
    // A request may wait for a shared round trip before its own time limit begins.
    const Time for_batch = threads_ > 1 ? request_limit : 0s;
    const bool is_first = began - for_others < noticed_;
    sim::count(is_first ? "outage: first calls" : "outage: later calls");
    if (length > slack + (is_first ? for_batch + request_limit + for_others : 0s)) {
      sim::fail("a {} call takes {:.3f} s, from {:.3f} s of an outage of {:.3f} s",
                is_first ? "first" : "later", in_seconds(length), in_seconds(began - begins_),
                in_seconds(ends_ - begins_));
    }
    if (length >= request_limit) noticed_ = std::min(noticed_, now());
  }

  Servers servers_{one_of({1U, 1U, 2U, 3U})};
  const mcl::ZLockOptions options_{.timeout = one_of({200ms, 2'000ms, 30'000ms}),
                                   .renew = chance(0.3)};
  const int threads_ = one_of({1, 2, 4});
  const bool shares_keys_ = threads_ > 1 && chance(0.3);
  const bool is_silent_ = chance(0.4);
  const Time begins_ = now() + between(100us, 1s);
  const Time ends_ = begins_ + between(1'500ms, 8s);
  /// TCP finds out only by a retransmission that a silent host is back.
  const Time recovered_ = ends_ + (is_silent_ ? 3s : 100ms);
  Time noticed_ = sim::never;
};

/// A holder that is killed or suspended, with dead and living waiters behind it.
class Succession {
 public:
  void run() {
    sim::note("plan: lease {} ms, renew {}, majority {}, {} dead waiters", lease_.count(),
              options_.renew, options_.majority, dead_waiters_);
    const sim::Process predecessor([this] { precede(); });
    sim::sleep(20ms);
    const sim::Process holder([this] { hold(); });
    sim::await([this] { return is_held_; });

    std::deque<sim::Process> doomed;
    for (int at = 0; at < dead_waiters_; ++at) doomed.emplace_back([this] { wait(); });
    sim::sleep(20ms);
    const Time watched = now() + between(1ms, lease_);
    std::deque<sim::Process> waiters;
    for (int left = one_of({1, 1, 3}); left > 0; --left) {
      waiters.emplace_back([this, watched] {
        sim::sleep(watched - now());
        wait();
      });
    }

    sim::sleep(between(1ms, options_.renew ? 3 * lease_ : lease_ / 4));
    for (const sim::Process& process : doomed) process.kill();
    chance(0.7) ? holder.kill() : holder.pause();
    const Time since = std::max(now(), watched);
    waiters.clear();
    holder.kill();

    // A waiter's first replica can expire while it waits for the second, which costs a new round.
    const Time new_round = options_.majority && lease_ < 300ms ? 500ms : 0ms;
    const Time bound = new_round + (lease_ + lease_ / 50 + 300ms) * (dead_waiters_ > 0 ? 2 : 1);
    if (succeeded_ > since + bound) {
      sim::fail("a lease of {} ms and {} dead waiters delay a waiter for {:.3f} s", lease_.count(),
                dead_waiters_, in_seconds(succeeded_ - since));
    }
  }

 private:
  /// Lets the holder get its lock by a grant in some runs.
  void precede() const {
    if (chance(0.5)) return;
    mcl::Lock lock(servers_.draw_client(), "key", {.majority = options_.majority});
    lock.lock();
    sim::sleep(between(30ms, 20s));
    lock.unlock();
  }

  void hold() {
    mcl::LockOptions options = options_;
    if (chance(0.2)) {
      options.mode = mcl::Mode::shared;
    } else if (!options.majority && chance(0.2)) {
      options.owner = mcl::OwnerId::named("ann");
    }
    mcl::RLock lock(servers_.draw_client(), "key", options);
    lock.lock();
    is_held_ = true;
    while (lock.lease().owns_lock()) {
      const Time asked = now();
      promised_ = asked + lock.lease().remaining();
      sim::sleep(lease_ / 10);
      if (chance(0.2)) (void)lock.extend();
    }
    sim::this_process::kill();
  }

  void wait() {
    mcl::Lock lock(servers_.draw_client(), "key", options_);
    const bool is_on_loop = chance(0.3);
    is_on_loop ? (void)event_loop::acquire(lock).get() : lock.lock();
    if (now() < promised_) sim::fail("a waiter gets the lock within the holder's lease");
    succeeded_ = std::min(succeeded_, now());
    is_on_loop ? (void)event_loop::release(lock).get() : lock.unlock();
  }

  const milliseconds lease_ = std::chrono::ceil<milliseconds>(between(100ms, 30s));
  const mcl::LockOptions options_{
      .timeout = lease_, .renew = chance(0.75), .majority = chance(0.15)};
  const Servers servers_{options_.majority ? 3U : 1U};
  const int dead_waiters_ = one_of({0, 0, 0, 1, 2, 5});
  bool is_held_ = false;
  Time promised_{};
  Time succeeded_ = sim::never;
};

TEST(DelayWorkload, OnlyTheFirstCallsOfAZLockWaitForAServer) { Outage().run(); }
TEST(DelayWorkload, ADeadHolderDelaysOthersForItsLease) { Succession().run(); }

}  // namespace
}  // namespace delay_test
