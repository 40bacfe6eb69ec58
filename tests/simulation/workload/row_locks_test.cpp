// Transactions lock contended keys and sets with with_zlock(), update the database rows of these
// keys, and then take an RLock, while one server is restarted or flushed. All transactions follow
// one lock order, so they must not deadlock, although the library cannot see their row locks.
#include <algorithm>
#include <deque>
#include <map>
#include <stop_token>
#include <string>
#include <vector>

#include "scenario.hpp"
#include "workload/store.hpp"

namespace row_locks_test {
namespace {

using sim::between, sim::chance, sim::in_seconds, sim::now, sim::one_of, sim::Time;
using std::chrono::milliseconds;
using workload::Conflict;
using Keys = std::vector<std::string>;

/// The database has aborted a transaction that waited too long for a row.
struct RowLockTimeout {};

/// A thread and its current transaction.
struct Writer {
  const mcl::MemcachedClient* client = nullptr;
  Time pause_ends{};  ///< When the restart pause has ended for its client.
  Time began = sim::never;
  Time locked_at = sim::never;  ///< When its outermost function started.
  Keys keys;                    ///< The keys of its with_zlock() calls, in lock order.
  std::stop_source stop;
};

class RowLocks {
 public:
  void run() {
    sim::note("plan: {} servers, {} keys, further keys {}, lease {} ms, guard {} ms, idle {}",
              servers_.size(), keys_.size(), takes_further_keys_, lease_.count(), guard_.count(),
              is_idle_at_restart_);
    std::deque<sim::Process> processes;
    for (int left = one_of({1, 2, 3}); left > 0; --left)
      processes.emplace_back([this] { serve(); });

    sim::sleep(restart_ - now());
    sim::Server& server = servers_.front();
    chance(0.6) ? server.restart() : (void)server.ask("flush_all");
    sim::sleep(noticed_ - now());
    if (chance(0.3)) processes.emplace_back([this] { serve(); });

    sim::sleep(guard_ends_ + slack - now());
    while (std::ranges::any_of(processes, &sim::Process::is_alive)) {
      check_progress();
      sim::sleep(100ms);
    }
  }

 private:
  static constexpr Time restart_pause = 1'500ms;
  static constexpr Time row_lock_timeout = 150ms;
  /// The time for the transactions that have queued up, and for the polls of their waiters.
  static constexpr Time slack = 1'500ms;

  /// The accepted risk: a transaction can be left with its rows but without its keys if it locked
  /// them before the restart pause ended. Old clients wait for the whole guard instead of the
  /// pause, so only their transactions that span the restart itself are exposed. That includes a
  /// set that acquires one key before the restart and starts its function afterward.
  ///
  /// An exposed transaction may fail or block other writers, and is canceled when the restart guard
  /// ends. Mutual exclusion of its RLock is still checked.
  [[nodiscard]] bool is_exposed(const Writer& writer) const {
    const bool set_spans_restart = writer.keys.size() > 1 && writer.began < restart_;
    return now() >= restart_ && (writer.locked_at < writer.pause_ends || set_spans_restart);
  }

  void serve() {
    const bool is_new = now() >= restart_;
    const mcl::MemcachedClient client(server_list(), {.restart_window = guard_});
    const std::string own_key = key_at_first_server(client);
    if (!is_new) mcl::with_rlock(client, own_key, [] {}, guard_)();

    std::vector<Writer*> writers(one_of({2U, 3U}));
    std::vector<std::jthread> threads;
    for (Writer*& writer : writers) {
      writer = &writers_.emplace_back();
      writer->client = &client;
      writer->pause_ends = (is_new ? noticed_ + restart_pause : restart_) + 10ms;
      threads.emplace_back([this, writer] { keep_writing(*writer); });
    }

    // The pause and the guard count from a client's first request, so this one bounds their ends.
    if (!is_new) sim::sleep(noticed_ - now());
    mcl::with_zlock<Conflict>(client, own_key, [] {})();

    // An exposed transaction may be deadlocked for a whole lease, which would hide other delays.
    sim::sleep(guard_ends_ - now());
    for (Writer* writer : writers) {
      if (is_exposed(*writer)) writer->stop.request_stop();
    }
  }

  void keep_writing(Writer& self) {
    while (now() < guard_ends_) {
      sim::sleep(between(20ms, 1s));
      const bool is_near_restart = now() > restart_ - 500ms && now() < resumes_;
      if (is_idle_at_restart_ && is_near_restart) sim::sleep(resumes_ - now());
      if (now() < warm_) sim::sleep(warm_ - now());
      run_transaction(self);
    }
  }

  void run_transaction(Writer& self) {
    self.began = now();
    try {
      lock_and_update(self, draw_keys(keys_));
      if (now() > restart_) sim::count("row locks: commits after the restart");
    } catch (const RowLockTimeout&) {
      sim::count("row locks: timeouts that the accepted risk explains");
    } catch (const mcl::Cancelled&) {
      sim::count("row locks: exposed transactions that were cancelled");
    } catch (const mcl::Error& error) {
      if (!is_exposed(self)) sim::fail("a transaction fails: {}", error.what());
      sim::count("row locks: exposed transactions that failed");
    }
    self.keys.clear();
    self.began = self.locked_at = sim::never;
  }

  void lock_and_update(Writer& self, const Keys& keys) {
    const auto transaction = [&] {
      const bool is_outermost = self.keys.empty();
      if (is_outermost) self.locked_at = now();
      self.keys.insert(self.keys.end(), keys.begin(), keys.end());
      sim::note("has locked {} to {}", keys.front(), keys.back());
      try {
        update(self, keys);
      } catch (...) {
        unlock_rows(self);
        throw;
      }
      unlock_rows(self);
    };
    const auto keys_of_call = [&] { return keys; };
    mcl::with_zlock<Conflict>(*self.client, keys_of_call, transaction, lease_)();
  }

  /// The innermost function ends the transaction, so each row is unlocked before its key.
  void update(Writer& self, const Keys& keys) {
    for (const std::string& key : keys) lock_row(self, key);
    sim::sleep(between(1ms, 20ms));

    const Keys further(
        takes_further_keys_ ? std::ranges::upper_bound(keys_, keys.back()) : keys_.end(),
        keys_.end());
    if (!further.empty() && chance(0.4)) return lock_and_update(self, draw_keys(further));

    Keys allowed = self.keys;
    if (chance(0.3)) allowed.insert(allowed.end(), further.begin(), further.end());
    for (int left = one_of({0, 1, 1, 2}); left > 0; --left) lock_strictly(self, draw_keys(allowed));
  }

  void lock_strictly(const Writer& self, const Keys& keys) {
    const auto work = [&] {
      for (const std::string& key : keys) {
        if (!strict_holders_.emplace(key, &self).second) sim::fail("two RLocks hold {}", key);
      }
      sim::sleep(between(1ms, 20ms));
      for (const std::string& key : keys) strict_holders_.erase(key);
    };
    const auto keys_of_call = [&] { return keys; };
    const Time began = now();
    sim::note("takes an RLock of {} to {}", keys.front(), keys.back());
    mcl::with_rlock(*self.client, keys_of_call, work, guard_).with_stop(self.stop.get_token())();
    if (!is_exposed(self) && now() - began > restart_pause)
      sim::count("row locks: long waits of an RLock that is not exposed");
  }

  /// A key protects its row, so a writer finds the row locked only if one of the two lacks the key.
  void lock_row(const Writer& self, const std::string& key) {
    const Time began = now();
    while (!row_holders_.emplace(key, &self).second) {
      if (!is_exposed(self) && !is_exposed(*row_holders_.at(key))) {
        sim::fail("{:.3f} s after the restart, the holder of key {} blocks on its row",
                  in_seconds(now() - restart_), key);
      }
      if (now() - began >= row_lock_timeout) throw RowLockTimeout();
      sim::sleep(10ms);
    }
  }

  void unlock_rows(const Writer& self) {
    std::erase_if(row_holders_, [&](const auto& row) { return row.second == &self; });
  }

  void check_progress() const {
    for (const Writer& writer : writers_) {
      if (now() - slack > writer.began) {
        sim::fail("a transaction is still waiting {:.3f} s after the restart guard",
                  in_seconds(now() - guard_ends_));
      }
    }
  }

  /// Returns one key or a set of two, in lock order.
  [[nodiscard]] static Keys draw_keys(const Keys& from) {
    Keys keys{sim::element_of(from)};
    const std::string& second = sim::element_of(from);
    if (second != keys.front() && chance(0.6)) keys.push_back(second);
    std::ranges::sort(keys);
    return keys;
  }

  [[nodiscard]] std::string server_list() const {
    std::string list;
    for (const sim::Server& server : servers_) list += (list.empty() ? "" : ",") + server.address();
    return list;
  }

  /// Returns a key that no other process uses.
  [[nodiscard]] std::string key_at_first_server(const mcl::MemcachedClient& client) const {
    std::string key = sim::this_host().name;
    while (client.server_of(key).to_string() != servers_.front().address()) key += '+';
    return key;
  }

  std::deque<sim::Server> servers_{one_of({1U, 1U, 2U})};
  const Keys keys_ = one_of<Keys>({{"a"}, {"a", "b"}, {"a", "b", "c", "d"}});
  const bool takes_further_keys_ = chance(0.5);
  /// A transaction that waits for a further key needs a lease that outlasts the guard.
  const milliseconds lease_ = takes_further_keys_ ? 30s : one_of({1s, 2s, 30s});
  const milliseconds guard_ = one_of({2s, 4s});
  const bool is_idle_at_restart_ = chance(0.5);
  const Time warm_ = now() + 1'500ms;
  const Time restart_ = warm_ + between(500ms, 1s);
  const Time noticed_ = restart_ + between(1ms, 1s);
  const Time resumes_ = restart_ + between(20ms, 2s);
  const Time guard_ends_ = noticed_ + guard_ + 500ms;
  std::deque<Writer> writers_;
  std::map<std::string, const Writer*> row_holders_;
  std::map<std::string, const Writer*> strict_holders_;
};

TEST(DelayWorkload, NestedLocksDoNotDeadlockWithRowLocksAfterARestart) { RowLocks().run(); }

}  // namespace
}  // namespace row_locks_test
