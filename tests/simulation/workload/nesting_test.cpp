// Random nested calls under default ZLocks, while one process may be killed or suspended. A call
// runs unlocked only in a true deadlock, and neither a deadlock nor a dead writer lasts long.
#include <algorithm>
#include <deque>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "scenario.hpp"
#include "workload/store.hpp"

namespace nesting_test {
namespace {

using sim::between, sim::chance, sim::in_seconds, sim::now, sim::one_of, sim::Time;
using workload::Conflict;

/// What a thread does, as far as its own code can tell.
struct Writer final : mcl::Observer {
  const sim::Host* host = &sim::this_host();
  std::vector<std::size_t> holds;
  Time holds_since{};
  std::optional<std::size_t> waits_for;
  Time last_in_cycle = -1h;
  Time in_cycle_since = sim::never;
  bool has_passed = false;  ///< Its last acquire has ended without the lock.

  void on_event(const mcl::Event& event) override {
    if (event.kind == mcl::EventKind::lost) sim::fail("{} has lost {}", host->name, event.key);
    if (event.kind == mcl::EventKind::proceeded_unlocked) has_passed = true;
  }
};

class Nesting {
 public:
  void run() {
    sim::note("plan: {} keys, in order {}, work {:.3f} s", keys_, is_in_order_, in_seconds(work_));
    sim::faults.udp_loss = one_of({0.0, 0.0, 0.5});
    std::deque<sim::Process> processes;
    for (int left = one_of({2, 3, 4}); left > 0; --left) {
      processes.emplace_back([this] {
        std::vector<std::jthread> threads(one_of({1U, 2U, 3U}));
        for (auto& thread : threads) thread = std::jthread([this] { keep_writing(); });
      });
    }

    const sim::Process& victim = processes.front();
    const Time fault = chance(0.5) ? between(10ms, ends_) : sim::never;
    while (std::ranges::any_of(processes.begin() + 1, processes.end(), &sim::Process::is_alive)) {
      if (now() >= fault && stopped_ == nullptr) stop(victim);
      check_cycles();
      check_dead_writers();
      sim::sleep(5ms);
    }
    victim.kill();
  }

 private:
  /// For a check of marks that fails, for lost datagrams, and for dead waiters ahead.
  static constexpr Time slack = 1s;

  void stop(const sim::Process& victim) {
    chance(0.5) ? victim.kill() : victim.pause();
    stopped_ = &victim.host();
    stopped_at_ = now();
  }

  void keep_writing() {
    const auto self = writers_.emplace_back(std::make_shared<Writer>());
    const mcl::MemcachedClient client(server_.address(), {.notify = notifies_, .observer = self});
    while (now() < ends_) {
      write(client, *self, sim::below(keys_), 2);
      sim::sleep(between(100us, work_));
    }
  }

  void write(const mcl::MemcachedClient& client, Writer& self, std::size_t key, int depth) {
    const auto work = [&] {
      const bool is_locked = !std::exchange(self.has_passed, false);
      check_cycles();
      self.waits_for.reset();
      check_cycles();  // this thread's next wait may close another one
      is_locked ? note_hold(self, key) : check_pass(self, key);
      sim::sleep(between(1ms, work_));

      const std::size_t inner = sim::below(keys_);
      const bool may_nest = is_in_order_ ? inner > key : holder_of(inner) != &self;
      if (depth > 0 && may_nest && chance(0.6)) write(client, self, inner, depth - 1);
      if (is_locked) self.holds.pop_back();
    };
    self.waits_for = key;
    mcl::with_zlock<Conflict>(client, std::to_string(key), work)();
  }

  void note_hold(Writer& self, std::size_t key) {
    if (Writer* const other = holder_of(key)) {
      if (other->host != stopped_) sim::fail("two living writers hold {}", key);
      std::erase(other->holds, key);
    }
    if (self.holds.empty()) self.holds_since = now();
    self.holds.push_back(key);
  }

  /// Two threads of a cycle may find it at the same time.
  static void check_pass(const Writer& self, std::size_t key) {
    sim::count("nesting: calls that ended a deadlock");
    if (now() - self.last_in_cycle > 10ms) sim::fail("{} is passed without a deadlock", key);
  }

  [[nodiscard]] Writer* holder_of(std::size_t key) const {
    for (const auto& writer : writers_) {
      if (std::ranges::count(writer->holds, key) > 0) return writer.get();
    }
    return nullptr;
  }

  /// Returns the writers for which `first` waits, if they lead back to it.
  [[nodiscard]] std::vector<const Writer*> cycle_of(const Writer& first) const {
    std::vector<const Writer*> way;
    for (const Writer* at = &first; at != nullptr && at->waits_for && way.size() < keys_;) {
      at = way.emplace_back(holder_of(*at->waits_for));
      if (at == &first) return way;
    }
    return {};
  }

  void check_cycles() {
    for (const auto& writer : writers_) {
      const auto cycle = cycle_of(*writer);
      if (!cycle.empty()) writer->last_in_cycle = now();
      const bool all_live = std::ranges::count(cycle, stopped_, &Writer::host) == 0;
      writer->in_cycle_since =
          !cycle.empty() && all_live ? std::min(writer->in_cycle_since, now()) : sim::never;
      if (now() - 150ms > writer->in_cycle_since) sim::fail("a deadlock lasts for 150 ms");
    }
  }

  /// A waiter times the lease from its first sight of it, so only a whole wait counts.
  void check_dead_writers() {
    for (const auto& writer : writers_) {
      const Writer* const holder = writer->waits_for ? holder_of(*writer->waits_for) : nullptr;
      const bool is_behind_dead =
          writer->host != stopped_ && holder != nullptr && holder->host == stopped_;
      const auto [since, is_new] =
          behind_dead_.try_emplace({writer.get(), writer->waits_for}, now());
      if (!is_behind_dead) {
        behind_dead_.erase(since);
        continue;
      }
      const Time lease = std::max<Time>(400ms, 2 * (stopped_at_ - holder->holds_since));
      if (now() - since->second > lease + lease / 50 + slack)
        sim::fail("a dead writer stops others for {:.3f} s", in_seconds(now() - since->second));
    }
  }

  const sim::Server server_;
  const std::size_t keys_ = one_of({2U, 3U, 6U});
  const bool is_in_order_ = chance(0.3);
  const bool notifies_ = chance(0.8);
  const Time work_ = one_of<Time>({10ms, 100ms, 500ms});
  const Time ends_ = 3s;
  std::deque<std::shared_ptr<Writer>> writers_;
  const sim::Host* stopped_ = nullptr;
  Time stopped_at_{};
  std::map<std::pair<const Writer*, std::optional<std::size_t>>, Time> behind_dead_;
};

TEST(DelayWorkload, NestedCallsPassOnlyTrueDeadlocks) { Nesting().run(); }

}  // namespace
}  // namespace nesting_test
