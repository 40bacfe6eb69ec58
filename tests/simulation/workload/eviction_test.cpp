// A server without -M and -F evicts a record or is flushed, between any two commands, while several
// processes contend for a few keys. No key gets a second holder.
#include <array>
#include <deque>
#include <string>
#include <vector>

#include "scenario.hpp"

namespace eviction_test {
namespace {

using sim::between, sim::chance, sim::now, sim::one_of, sim::Time;

class StockServer {
 public:
  void run() {
    sim::faults.preempt = one_of({0.002, 0.02, 0.1});
    sim::faults.server_yield = one_of({0.0, 0.3});
    sim::faults.split = one_of({0.0, 0.1});
    sim::faults.reset = one_of({0.0, 0.0, 0.005});
    sim::faults.delay = one_of({0.0, 0.01});
    sim::faults.longest = 200ms;

    std::deque<sim::Process> processes;
    for (int count = one_of({2, 3, 5}); count > 0; --count)
      processes.emplace_back([this] { work(); });
    sim::await([this] { return grants_ >= 5; });
    server_.after_command = [this](std::string_view /*command*/, std::string_view /*key*/) {
      if (end_ == sim::never && chance(0.02)) drop_locks();
    };
    processes.clear();
  }

 private:
  static constexpr std::size_t key_count = 3;
  static std::string name_of(std::size_t key) { return "key" + std::to_string(key); }

  void drop_locks() {
    const bool has_metadata = !server_.get("memcachedlock:^server").empty();
    if (chance(0.6)) {
      server_.evict("memcachedlock:" + name_of(sim::below(key_count)));
      end_ = now() + 500ms;
    } else {
      if (has_metadata && chance(0.6)) {
        server_.flush_except("memcachedlock:^server");
      } else {
        (void)server_.ask("flush_all");
      }
      end_ = now() + 3s;
    }
  }

  void work() {
    const mcl::MemcachedClient client(
        server_.address(), {.restart_window = 2s,
                            .protocol = chance(0.2) ? mcl::Protocol::binary : mcl::Protocol::text,
                            .connections = one_of<std::size_t>({1, 8}),
                            .notify = chance(0.7)});
    std::deque<std::jthread> threads;
    for (int count = one_of({1, 4}); count > 0; --count) {
      threads.emplace_back([&] {
        while (now() < end_) {
          try {
            hold_keys(client);
          } catch (const mcl::Error&) {
            sim::count("evictions: failed acquires");
          }
          sim::sleep(between(100us, 100ms));
        }
      });
    }
  }

  void hold_keys(const mcl::MemcachedClient& client) {
    const std::size_t first = sim::below(key_count);
    const std::size_t end = chance(0.3) ? key_count : first + 1;
    std::vector<std::string> names;
    for (std::size_t key = first; key < end; ++key) names.push_back(name_of(key));
    mcl::LockSet set(client, names, {.timeout = 2s, .renew = false});
    if (!set.try_lock_for(one_of({0ms, 300ms}))) return;

    // A holder whose record was dropped goes on until its lease expires.
    const Time asked = now();
    const Time until = asked + std::min<Time>(set.remaining(), between(1ms, 200ms));
    ++grants_;
    for (std::size_t key = first; key < end; ++key) {
      if (now() < std::min(held_until_.at(key), until))
        sim::fail("{} has two holders", name_of(key));
      held_until_.at(key) = std::max(held_until_.at(key), until);
    }
    sim::sleep(std::max(until - now(), Time(0)));
    (void)set.release();
  }

  sim::Server server_{{.allows_evictions = true}};
  std::array<Time, key_count> held_until_{};
  int grants_ = 0;
  Time end_ = sim::never;
};

TEST(EvictionWorkload, GivesNoKeyASecondHolder) { StockServer().run(); }

}  // namespace
}  // namespace eviction_test
