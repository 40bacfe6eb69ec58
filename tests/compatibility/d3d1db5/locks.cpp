// A service written for the library at d3d1db5, with what the ones beside it do not use. It is
// never edited to fit a change of the library. MEMCACHEDLOCK_SERVERS names three servers, and
// SERVER_PIDS has their process ids.
#include <signal.h>

#include <array>
#include <atomic>
#include <cerrno>
#include <concepts>
#include <map>
#include <memcachedlock/memcachedlock.hpp>
#include <memory>
#include <mutex>
#include <optional>
#include <set>
#include <shared_mutex>
#include <string>
#include <system_error>
#include <vector>

#include "check.hpp"

using namespace memcachedlock;
using namespace std::chrono_literals;

namespace {

using Keys = std::vector<std::string>;
using Tokens = std::map<std::string, FencingToken>;

// New servers grant no majority until the longest lease has passed, so these leases are short.
const LockOptions major{.timeout = 3s, .renew = true, .majority = true};

struct Conflict {};

struct Events : Observer {
  void on_event(const Event& event) override {
    if (event.kind == EventKind::contended && event.key == "watched") wait = event.wait;
    if (event.ends_contention && event.key == "watched") ended_wait = event.wait;
    if (event.kind == EventKind::retried && event.lock == LockType::zlock &&
        event.key == "batch/a" && event.detail == "by hand") {
      attempt = event.attempt;
    }
  }
  std::atomic<std::uint64_t> wait{0}, ended_wait{0};
  std::atomic<int> attempt{0};
};

template <class F>
void in_another_thread(const F& body) {
  std::thread(body).join();
}

/// Returns whether another thread can acquire the key, which it releases again.
template <class AnyLock = Lock>
bool is_free(const MemcachedClient& client, const char* key, std::chrono::seconds limit = 0s) {
  bool acquired = false;
  in_another_thread([&] {
    AnyLock lock(client, key, std::same_as<AnyLock, MajorityLock> ? major : LockOptions{});
    acquired = lock.try_lock_for(limit) && lock.release() == Release::released;
  });
  return acquired;
}

template <class AnyLock>
void share_between_threads(AnyLock lock) {
  std::atomic<int> inside{0}, rounds{0};
  {
    std::vector<std::jthread> threads;
    for (int thread = 0; thread < 3; ++thread) {
      threads.emplace_back([&] {
        for (int round = 0; round < 5; ++round) {
          const std::lock_guard held(lock);
          CHECK(++inside == 1 && lock.owns_lock());
          ++rounds;
          --inside;
        }
      });
    }
  }
  CHECK(rounds == 15 && !lock.owns_lock());
  lock.lock();
  in_another_thread([&] { CHECK(!lock.try_lock() && !lock.owns_lock()); });
  CHECK(lock.owns_lock() && lock.release() == Release::released);
}

void share_objects(const MemcachedClient& client) {
  share_between_threads(Lock(client, "threads/lock"));
  share_between_threads(RLock(client, "threads/rlock"));
  share_between_threads(ZLock<Conflict>(client, "threads/zlock"));
  share_between_threads(LockSet(client, {"threads/a", "threads/b"}));

  Lock lock(client, "threads/readers");
  {
    const std::shared_lock reading(lock);
    in_another_thread([&] { CHECK(std::shared_lock(lock, 20s).owns_lock()); });
    CHECK(lock.owns_lock());
  }

  Lock passed(client, "threads/passed");
  passed.lock();
  in_another_thread([&] { CHECK(passed.extend() && passed.release() == Release::released); });
  in_another_thread([&] { passed.lock(); });
  CHECK(passed.owns_lock());
  errno = EDOM;
  passed.unlock();
  CHECK(errno == EDOM);
}

void use_a_set(const MemcachedClient& client) {
  LockSet set(client, std::array{"set/b", "set/a", "set/b"});
  CHECK(std::multiset(set.keys().begin(), set.keys().end()) ==
        (std::multiset<std::string>{"set/a", "set/b"}));
  CHECK(!set.owns_lock() && set.remaining() == 0ms && !set.fencing_token("set/a"));
  CHECK(throws<std::system_error>([&] { (void)set.release(); }));
  CHECK(throws<std::system_error>([&] { (void)set.extend(); }));
  CHECK(set.try_lock_until(std::chrono::steady_clock::now() + 20s));
  CHECK(throws<std::system_error>([&] { set.lock(); }));
  CHECK(throws<InvalidKey>([&] { (void)set.fencing_token("set/c"); }));

  const Lease lease = set.lease();
  const Tokens tokens{{"set/a", set.fencing_token("set/a")}, {"set/b", set.fencing_token("set/b")}};
  CHECK(lease.fencing_tokens() == tokens && lease.remaining() > 0ms);
  CHECK(throws<InvalidKey>([&] { (void)lease.fencing_token(); }));

  LockSet moved(std::move(set));
  CHECK(moved.owns_lock() && lease.owns_lock() && !moved.lost().stop_requested());
  set = LockSet(client, std::set<std::string>{"set/c"});
  set.lock(std::stop_source().get_token());
  CHECK(set.lease().fencing_token() == set.fencing_token("set/c"));
  set = std::move(moved);
  CHECK(set.owns_lock() && set.keys().size() == 2 && is_free(client, "set/c", 20s));

  LockSet rival(client, {"set/0", "set/b"}, {.max_wait = 20ms});
  CHECK(!rival.try_lock() && throws<TimedOut>([&] { rival.lock(); }));
  std::stop_source stop;
  stop.request_stop();
  CHECK(throws<Cancelled>([&] { rival.lock(stop.get_token()); }));
  CHECK(is_free(client, "set/0", 20s));

  const std::stop_token lost = set.lost();
  CHECK(break_lock(client, inspect(client, "set/b").value()) == Broken::freed);
  CHECK(!set.extend() && !set.owns_lock() && eventually([&] { return lost.stop_requested(); }));
  CHECK(set.release() == Release::lost && set.lost_keys() == Keys{"set/b"});
  CHECK(!lease.owns_lock() && lease.fencing_tokens() == tokens);
  CHECK(set.try_lock_for(20s) && set.fencing_token("set/a") > tokens.at("set/a"));
  CHECK(set.release() == Release::released && set.lost_keys().empty());
}

/// A set of ZLocks that uses the protected members.
class Batch : public LockSet {
 public:
  explicit Batch(const MemcachedClient& client)
      : LockSet(client, {"batch/a", "batch/b"}, {}, LockType::zlock) {}
  void begin_again() {
    notify(EventKind::retried, 2, "by hand");
    reserve(25s);
  }
};

/// An RLock of the service's own that uses the protected members.
class PageLock : public BasicLock {
 public:
  explicit PageLock(const MemcachedClient& client)
      : BasicLock(client, "own/page", {}, LockType::rlock) {}
};

void derive_locks(const MemcachedClient& client, const Events& events) {
  Batch batch(client);
  batch.lock();
  batch.begin_again();
  CHECK(events.attempt == 2 && !batch.owns_lock() && !is_free(client, "batch/b"));
  CHECK(inspect(client, "batch/a").value().reserved);
  CHECK(batch.try_lock_for(10s) && batch.release() == Release::released);

  LockSet outer(client, Keys{"own/page", "own/index"}, {}, LockType::rlock);
  outer.lock();
  PageLock inner(client);
  CHECK(inner.try_lock() && inner.fencing_token() == outer.fencing_token("own/page"));
  CHECK(outer.release() == Release::released && !is_free(client, "own/page"));
  CHECK(inner.release() == Release::released && is_free(client, "own/page", 20s));
}

void limit_the_hold(const MemcachedClient& client) {
  const LockOptions limited{.timeout = 500ms, .renew = true, .max_hold = 700ms};
  Lock lock(client, "hangs", limited);
  LockSet set(client, {"hangs/a", "hangs/b"}, limited);
  ZLock<Conflict> zlock(client, "hangs/z", {.timeout = 500ms, .renew = true, .max_hold = 700ms});
  std::atomic<bool> stopped{false};
  const LockedWorker worker(client, "hangs/leader",
                            [&](const std::stop_token& stop) {
                              stopped = eventually([&] { return stop.stop_requested(); });
                            },
                            {.timeout = 500ms, .max_hold = 700ms});
  lock.lock();
  set.lock();
  zlock.lock();
  CHECK(eventually([&] { return lock.lost().stop_requested() && !lock.owns_lock(); }));
  CHECK(eventually([&] { return set.lost().stop_requested() && !set.owns_lock(); }));
  CHECK(eventually([&] { return !zlock.owns_lock() && stopped; }));
  CHECK(throws<InvalidOption>([&] { (void)Lock(client, "k", {.renew = true, .max_hold = 1s}); }));

  LockSet job(client, {"job/a", "job/b"}, {.at_least = 30s});
  job.lock();
  job.waive_at_least();
  CHECK(job.release() == Release::released && job.try_lock_for(10s));
  CHECK(job.release() == Release::released && !is_free(client, "job/b"));
}

void release_later(const MemcachedClient& client) {
  ZLock<Conflict> lock(client, "later");
  lock.lock();
  const DeferredRelease release = lock.defer_release();
  in_another_thread([&] { CHECK(!lock.try_lock()); });
  CHECK(!lock.owns_lock());
  in_another_thread(release);
  CHECK(is_free(client, "later", 20s));

  LockSet set(client, {"later/a", "later/b"});
  set.lock();
  std::optional<DeferredRelease> kept(std::move(set));
  CHECK(!is_free(client, "later/a"));
  kept.reset();
  CHECK(is_free(client, "later/a", 20s));
}

void use_newer_names(const MemcachedClient& client, const Events& events) {
  static_assert(GrantKind::notified == GrantKind::told && GrantKind::polled == GrantKind::found);
  CHECK(to_string(GrantKind::notified) == "told" && to_string(GrantKind::polled) == "found");
  CHECK(diagnose(client, client.servers().at(0), 1).problem().empty());
  CHECK(show_servers(client).at(2).problem().empty());

  Lock lock(client, "watched");
  lock.lock();
  CHECK(lock.lease().fencing_tokens() == (Tokens{{"watched", lock.fencing_token()}}));
  const Participant holder = inspect(client, "watched").value().holders.at(0);
  CHECK(holder.acquisition_id() == holder.token && holder.token.starts_with(own_token_prefix()));
  const std::jthread waiter([&] { CHECK(is_free(client, "watched", 20s)); });
  CHECK(eventually([&] { return events.wait != 0; }));
  lock.unlock();
  CHECK(eventually([&] { return events.ended_wait == events.wait; }));

  const Key key("p:", "", "page");
  const Key second = key.copy("p:", 1);
  CHECK(second.item() == "p:^1^page" && second.number() == 1 && second.placed_by() == key.item());
}

void lock_by_majority(const MemcachedClient& client) {
  MajorityLock lock(client, "major", {.timeout = 3s, .renew = true});
  LockSet& as_set = lock;
  as_set.lock();
  CHECK(lock.owns_lock() && lock.extend() && lock.remaining() > 0ms);
  CHECK(lock.keys() == Keys{"major"} && !is_free<MajorityLock>(client, "major"));
  const Tokens tokens = lock.lease().fencing_tokens();
  CHECK(tokens.size() == 3);
  CHECK(!tokens.at("major") + !tokens.at("^1^major") + !tokens.at("^2^major") <= 1);
  CHECK(throws<InvalidKey>([&] { (void)lock.fencing_token("major"); }));
  CHECK(throws<InvalidKey>([&] { (void)lock.lease().fencing_token(); }));
  MajorityLock moved(std::move(lock));
  CHECK(moved.release() == Release::released && moved.lost_keys().empty());
  share_between_threads(std::move(moved));

  LockOptions shared = major;
  shared.mode = Mode::shared;
  MajorityLock reader(client, "major/read", shared);
  LockSet other_reader(client, {"major/read"}, shared);
  CHECK(reader.try_lock_for(20s) && other_reader.try_lock_for(20s));
  CHECK(!is_free<MajorityLock>(client, "major/read"));

  MajorityLock job(client, "major/job", {.timeout = 3s, .renew = true, .at_least = 3s});
  job.lock();
  job.waive_at_least();
  CHECK(job.release() == Release::released && !inspect(client, "major/job"));
  CHECK(throws<InvalidOption>([&] { (void)MajorityLock(client, "k", {.slots = 2}); }));
}

void wrap_by_majority(const MemcachedClient& client) {
  const auto key = [] { return "major/call"; };
  const auto tokens = [](const Lease& lease) { return lease.fencing_tokens(); };
  CHECK(with_lock(client, key, tokens, major)().size() == 3);
  const auto inner = with_rlock(client, key, tokens, major);
  const auto outer = [&](const Lease& lease) { return inner() == lease.fencing_tokens(); };
  CHECK(with_rlock(client, key, outer, major)());
}

void outlive_a_server(const MemcachedClient& client) {
  std::atomic<std::size_t> tokens{0};
  const LockedWorker worker(client, "major/leader",
                            [&](const Lease& lease, const std::stop_token& stop) {
                              tokens = lease.fencing_tokens().size();
                              while (!stop.stop_requested()) std::this_thread::sleep_for(1ms);
                            },
                            {.timeout = 3s, .majority = true});
  CHECK(eventually([&] { return tokens == 3; }) && worker.is_leader());
  CHECK(throws<InvalidKey>([&] { (void)worker.fencing_token(); }));

  const char* const pids = std::getenv("SERVER_PIDS");
  CHECK(pids != nullptr && std::stoi(pids) > 1 && kill(std::stoi(pids), SIGTERM) == 0);
  CHECK(eventually([&] { return !show_servers(client).at(0).problem().empty(); }));
  CHECK(is_free<MajorityLock>(client, "major/after", 20s) && worker.is_leader());
}

}  // namespace

int main() {
  const auto events = std::make_shared<Events>();
  const MemcachedClient client(
      servers_from_environment(),
      {.connect_timeout = 20s, .operation_timeout = 20s, .restart_window = 0s, .observer = events});
  share_objects(client);
  use_a_set(client);
  derive_locks(client, *events);
  limit_the_hold(client);
  release_later(client);
  use_newer_names(client, *events);

  // A prefix of its own keeps the long leases above out of the restart guard.
  ClientOptions options = client.options();
  options.prefix = "major:";
  const MemcachedClient second(servers_from_environment(), options);
  lock_by_majority(second);
  wrap_by_majority(second);
  outlive_a_server(second);
  std::puts("as at d3d1db5");
}
