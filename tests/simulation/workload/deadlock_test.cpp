// Random nested calls under fail-closed locks of all kinds, mixed with with_zlock(). A call throws
// WouldDeadlock only in a real wait cycle, each detectable cycle ends in time, and no key gets a
// second holder.
#include <algorithm>
#include <deque>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "scenario.hpp"
#include "simulator/scheduler.hpp"
#include "wire/record.hpp"
#include "workload/plan.hpp"
#include "workload/store.hpp"

namespace deadlock_test {
namespace {

using sim::between, sim::chance, sim::in_seconds, sim::now, sim::one_of, sim::Time;
using std::chrono::milliseconds;
using workload::Conflict, workload::key_name, workload::Usage;

enum class Kind { lock, rlock, set, zlock };

struct Call {
  Kind kind = Kind::lock;
  std::vector<std::size_t> keys;  ///< In the order in which a set locks them.
  mcl::LockOptions options;

  [[nodiscard]] bool has(std::size_t key) const { return std::ranges::count(keys, key) > 0; }
  [[nodiscard]] bool is_reentrant() const { return kind == Kind::rlock || kind == Kind::zlock; }
  [[nodiscard]] bool is_exclusive() const {
    return options.mode == mcl::Mode::exclusive && options.slots == 1;
  }
  [[nodiscard]] bool reenters(const Call& outer) const {
    return is_reentrant() && outer.is_reentrant() && keys == outer.keys &&
           (outer.is_exclusive() || !is_exclusive());
  }
};

/// One thread's node in the wait-for graph.
struct Caller {
  const sim::Host* host = &sim::this_host();
  std::vector<const Call*> holds;
  std::set<std::size_t> skipped_keys;  ///< An enclosing with_zlock() call runs without these.
  const Call* pending = nullptr;
  std::size_t acquired_keys = 0;  ///< How many keys of `pending` it already holds.
  std::stop_source stop;
  Time changed_at{};
  Time last_in_cycle = -1h;
  Time stuck_since = sim::never;

  [[nodiscard]] std::size_t awaited_key() const { return pending->keys[acquired_keys]; }
  /// Returns the outermost call with which it holds `key`, or null.
  [[nodiscard]] const Call* hold_of(std::size_t key) const {
    const auto hold = std::ranges::find_if(holds, [&](const Call* call) { return call->has(key); });
    if (hold != holds.end()) return *hold;
    return pending != nullptr && pending->has(key) && key < awaited_key() ? pending : nullptr;
  }
};

struct Outcomes final : mcl::Observer {
  std::set<const sim::Thread*> unlocked_threads;

  void on_event(const mcl::Event& event) override {
    if (event.kind == mcl::EventKind::lost) sim::fail("{} was lost without a fault", event.key);
    if (event.kind == mcl::EventKind::proceeded_unlocked) unlocked_threads.insert(sim::running);
  }
};

class Deadlocks {
 public:
  void run() {
    for (Usage& usage : keys_)
      usage = one_of({Usage::exclusive, Usage::exclusive, Usage::readers, Usage::slots});
    sim::note("plan: {} keys, in order {}, leases up to {} ms, work {:.3f} s", keys_.size(),
              is_in_order_, lease_.count(), in_seconds(work_));
    sim::faults.preempt = one_of({0.002, 0.02, 0.1});
    sim::faults.udp_loss = one_of({0.0, 0.0, 0.5});
    std::deque<sim::Process> processes;
    for (int left = one_of({1, 2, 3}); left > 0; --left)
      processes.emplace_back([this] { run_process(); });

    while (std::ranges::any_of(processes, &sim::Process::is_alive)) {
      if (now() > 10min) sim::fail("the calls do not finish");
      check_cycles();
      sim::sleep(tick);
    }
  }

 private:
  static constexpr Time tick = 10ms;
  static constexpr int slots = 2;

  void run_process() {
    std::string list = servers_.front().address();
    if (has_two_servers_) list += ',' + servers_.back().address();
    const mcl::MemcachedClient client(list, {.notify = chance(0.8), .observer = outcomes_});
    std::vector<std::jthread> threads(one_of({1U, 2U, 3U}));
    std::size_t running = threads.size();
    for (auto& thread : threads) {
      thread = std::jthread([&] {
        Caller& self = callers_.emplace_back();
        for (int calls = 0; calls < 3; ++calls) {
          sim::sleep(between(100us, work_));
          make_call(client, self, draw_call(self, sim::below(keys_.size())), 2);
        }
        --running;
      });
    }
    while (running > 0) {
      cancel_waits_for_semaphores();
      sim::sleep(200ms);
    }
  }

  Call draw_call(const Caller& self, std::size_t key) {
    Call call{.kind = one_of({Kind::lock, Kind::rlock, Kind::set}), .keys = {key}, .options = {}};
    call.options.timeout = lease_ / one_of({1, 1, 2});
    call.options.note = fmt::format("call{}", ++calls_);
    if (keys_[key] == Usage::readers && chance(0.6)) {
      call.options.mode = mcl::Mode::shared;
    } else if (keys_[key] == Usage::slots && chance(0.8)) {
      call.options.slots = slots;
      if (call.kind == Kind::rlock) call.kind = Kind::lock;
    } else if (has_zlocks_ && chance(0.4)) {
      call.kind = Kind::zlock;
      // A ZLock waits a whole lease for its own thread. Any other lease must outlast the run.
      const Call* const hold = self.hold_of(key);
      call.options.renew = hold != nullptr && !call.reenters(*hold);
      call.options.timeout = call.options.renew ? 200ms : milliseconds(1h);
    }
    for (std::size_t other = key + 1; call.kind == Kind::set && other < keys_.size(); ++other) {
      if ((call.is_exclusive() || keys_[other] == keys_[key]) && chance(0.5))
        call.keys.push_back(other);
    }
    return call;
  }

  void make_call(const mcl::MemcachedClient& client, Caller& self, const Call& call, int depth) {
    const Time asked = now();
    const auto work = [&] {
      const bool is_locked = outcomes_->unlocked_threads.erase(sim::running) == 0;
      end_wait(self);
      is_locked ? note_hold(self, call) : note_skip(self, call);
      sim::sleep(between(1ms, work_));

      const std::size_t inner = sim::below(keys_.size());
      const bool may_nest =
          is_in_order_ ? inner > call.keys.back() : self.hold_of(inner) == nullptr || chance(0.3);
      if (depth > 0 && may_nest && !self.skipped_keys.contains(inner) && chance(0.8))
        make_call(client, self, draw_call(self, inner), depth - 1);
      check_cycles();
      is_locked ? self.holds.pop_back() : (void)self.skipped_keys.erase(call.keys.front());
    };

    begin_wait(self, call);
    try {
      run_under_lock(client, call, self.stop.get_token(), work);
    } catch (const mcl::WouldDeadlock& error) {
      end_wait(self);
      check_error(self, call, now() - asked, error);
    } catch (const mcl::Cancelled&) {
      end_wait(self);
      if (!self.stop.stop_requested()) throw;
      sim::count("deadlocks: waits for a semaphore that were canceled");
    }
  }

  static void run_under_lock(const mcl::MemcachedClient& client, const Call& call,
                             const std::stop_token& stop, const std::function<void()>& work) {
    std::vector<std::string> names;
    for (const std::size_t key : call.keys) names.push_back(key_name(key));
    const auto use = [&](auto lock) {
      lock.lock(stop);
      work();
      EXPECT_EQ(lock.release(), mcl::Release::released);
    };
    switch (call.kind) {
      case Kind::lock:
        return use(mcl::Lock(client, names.front(), call.options));
      case Kind::rlock:
        return use(mcl::RLock(client, names.front(), call.options));
      case Kind::set:
        return use(mcl::LockSet(client, names, call.options));
      case Kind::zlock:
        return mcl::with_zlock<Conflict>(
                   client, names.front(), work,
                   {.timeout = call.options.timeout, .renew = call.options.renew})
            .with_stop(stop)();
    }
  }

  void begin_wait(Caller& self, const Call& call) {
    sim::note("asks for {} and {} more: kind {}, {}, {} slots, {}", key_name(call.keys.front()),
              call.keys.size() - 1, static_cast<int>(call.kind), to_string(call.options.mode),
              call.options.slots, call.options.note);
    self.stop = {};
    if (std::ranges::any_of(self.holds, [&](const Call* outer) { return call.reenters(*outer); }))
      return;
    self.pending = &call;
    self.acquired_keys = 0;
    self.changed_at = now();
    check_cycles();
  }

  void end_wait(Caller& self) {
    check_cycles();
    self.pending = nullptr;
    self.changed_at = now();
    check_cycles();
  }

  void note_hold(Caller& self, const Call& call) {
    sim::note("holds the keys of {}", call.options.note);
    for (const std::size_t key : call.keys) {
      int holders = 1;
      for (const Caller& other : callers_) {
        for (const Call* const hold : other.holds) {
          if (!hold->has(key) || (&other == &self && call.reenters(*self.hold_of(key)))) continue;
          const bool is_full = call.options.slots > 1 && ++holders > slots;
          if (is_full || call.is_exclusive() || hold->is_exclusive())
            sim::fail("{} has more holders than its mode allows", key_name(key));
        }
      }
    }
    self.holds.push_back(&call);
  }

  /// Two threads of a cycle may find it at the same time, and a set rolls back before it throws.
  static bool was_just_in_cycle(const Caller& self) {
    return now() - self.last_in_cycle < 3 * tick;
  }

  static void note_skip(Caller& self, const Call& call) {
    sim::count("deadlocks: ended by a ZLock");
    if (!was_just_in_cycle(self)) sim::fail("a ZLock runs unlocked without a deadlock");
    self.skipped_keys.insert(call.keys.front());
  }

  static void check_error(const Caller& self, const Call& call, Time waited,
                          const mcl::WouldDeadlock& error) {
    sim::note("gets WouldDeadlock: {}", error.what());
    if (!was_just_in_cycle(self)) sim::fail("an error without a deadlock: {}", error.what());
    const auto is_upgrade = [&](const Call* outer) {
      return call.is_exclusive() && !outer->is_exclusive() && call.has(outer->keys.front());
    };
    if (std::ranges::any_of(self.holds, is_upgrade)) return sim::count("deadlocks: upgrades");
    sim::count("deadlocks: ended by WouldDeadlock");
    if (call.kind == Kind::zlock) sim::fail("a ZLock has thrown: {}", error.what());
    if (waited < call.options.timeout)
      sim::fail("WouldDeadlock is thrown after only {:.3f} s", in_seconds(waited));
  }

  /// The caller of a set cannot see which of its keys it has, so the records have to show that.
  /// It goes on to the next key only once it has learned of its grant and confirmed it.
  [[nodiscard]] bool is_holder_in_record(const Call& call, std::size_t key) const {
    return std::ranges::any_of(servers_, [&](const sim::Server& server) {
      const auto record = mcl::detail::Record::parse(server.get("memcachedlock:" + key_name(key)));
      for (std::size_t at = 0; record && at < record->holders(); ++at) {
        const auto& entry = record->entries[at];
        if (entry.confirmed && entry.who.ends_with(';' + call.options.note)) return true;
      }
      return false;
    });
  }

  void update_acquired_keys(Caller& caller) const {
    const Call& call = *caller.pending;
    std::size_t count = 0;
    while (count + 1 < call.keys.size() && is_holder_in_record(call, call.keys[count])) ++count;
    if (std::exchange(caller.acquired_keys, count) != count) caller.changed_at = now();
  }

  /// Returns the callers for which `first` waits, directly or indirectly. A reader that waits at a
  /// key with other readers is queued behind a writer, so it waits for them too. A wait for a slot
  /// depends on no particular holder of another slot.
  [[nodiscard]] std::vector<const Caller*> blockers_of(const Caller& first) const {
    std::vector<const Caller*> blockers;
    for (std::size_t next = 0; next <= blockers.size(); ++next) {
      const Caller& waiter = next == 0 ? first : *blockers[next - 1];
      if (waiter.pending == nullptr) continue;
      for (const Caller& other : callers_) {
        const Call* const hold = other.hold_of(waiter.awaited_key());
        if (hold == nullptr || (hold->options.slots > 1 && waiter.pending->options.slots > 1))
          continue;
        if (std::ranges::count(blockers, &other) == 0) blockers.push_back(&other);
      }
    }
    return blockers;
  }

  [[nodiscard]] bool waits_for_semaphore(const Caller& caller) const {
    return caller.pending != nullptr && keys_[caller.awaited_key()] == Usage::slots;
  }

  /// The time allowed for a cycle starts over whenever a wait that it depends on begins or ends.
  void check_cycles() {
    for (Caller& caller : callers_) {
      if (caller.pending != nullptr) update_acquired_keys(caller);
    }
    for (Caller& caller : callers_) {
      const auto blockers = blockers_of(caller);
      bool is_detectable = std::ranges::count(blockers, &caller) > 0;
      if (is_detectable) caller.last_in_cycle = now();
      caller.stuck_since = std::min(caller.stuck_since, now());
      for (const Caller* const blocker : blockers) {
        is_detectable = is_detectable && !waits_for_semaphore(*blocker);
        caller.stuck_since = std::max(caller.stuck_since, blocker->changed_at);
      }
      if (!is_detectable) caller.stuck_since = sim::never;
      if (now() - time_to_detect_ > caller.stuck_since) {
        sim::fail("the deadlock of {} at {} lasts for {:.3f} s", caller.host->name,
                  key_name(caller.awaited_key()), in_seconds(time_to_detect_));
      }
    }
  }

  /// The library does not detect deadlocks through semaphores, so the application has to end them.
  /// A stop request runs the library's callbacks, so it must come from the caller's own process.
  void cancel_waits_for_semaphores() {
    for (std::size_t at = 0; at < callers_.size(); ++at) {  // NOLINT(*-loop-convert): it can grow
      const Caller& caller = callers_[at];
      if (caller.host == &sim::this_host() && waits_for_semaphore(caller) &&
          now() - caller.changed_at > 2 * time_to_detect_)
        std::stop_source(caller.stop).request_stop();
    }
  }

  const std::deque<sim::Server> servers_ = std::deque<sim::Server>(2);
  const bool has_two_servers_ = chance(0.3);
  std::vector<Usage> keys_ = std::vector<Usage>(one_of({2U, 3U, 3U, 5U}));
  const bool is_in_order_ = chance(0.15);
  const bool has_zlocks_ = chance(0.5);
  const milliseconds lease_ = one_of({400ms, 2'000ms, 4'000ms});
  const Time work_ = one_of<Time>({100ms, lease_, 3 * lease_});
  /// One lease until the last thread publishes its edges, which it then checks at once.
  const Time time_to_detect_ = lease_ + 200ms;
  const std::shared_ptr<Outcomes> outcomes_ = std::make_shared<Outcomes>();
  std::deque<Caller> callers_;
  int calls_ = 0;
};

TEST(DeadlockWorkload, EndsEachCycleAndNoOtherWait) { Deadlocks().run(); }

}  // namespace
}  // namespace deadlock_test
