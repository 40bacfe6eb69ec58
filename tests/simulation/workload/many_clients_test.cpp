// One process holds locks through many clients, whose leases differ and whose renewals share one
// thread. No lease is lost as long as that thread can keep up on average.
#include <deque>
#include <string>
#include <vector>

#include "scenario.hpp"

namespace many_clients_test {
namespace {

using sim::between, sim::chance, sim::one_of, sim::Time;
using std::chrono::milliseconds;

void hold_keys(const sim::Server& server, const std::string& name, milliseconds lease) {
  const mcl::MemcachedClient client(server.address());
  std::vector<std::string> keys;
  for (int left = one_of({1, 1, 3}); left > 0; --left) keys.push_back(name + std::to_string(left));
  mcl::LockOptions options{.timeout = lease};
  if (chance(0.3)) options.max_hold = 1min;

  mcl::LockSet lock(client, keys, options);
  lock.lock();
  sim::sleep(between(10s, 25s));
  if (lock.release() != mcl::Release::released)
    sim::fail("the lease of {} ms on {} was lost without a fault", lease.count(), name);
}

TEST(RenewalWorkload, KeepsTheLeasesOfManyClients) {
  const sim::Server server;
  const Time round_trip = one_of<Time>({1ms, 10ms, 20ms, 40ms});
  server.host().lag = round_trip;
  sim::faults.preempt = one_of({0.002, 0.02, 0.1});
  const Time start_spread = one_of<Time>({1ms, 100ms, 10s});
  sim::note("plan: round trips of {:.3f} s", sim::in_seconds(round_trip));

  std::deque<std::jthread> threads;
  double load = 0;  // The share of the renewal thread's time, if each renewal has to connect.
  for (int left = one_of({3, 20, 60}); left > 0; --left) {
    const milliseconds lease = chance(0.15) ? one_of({1'000ms, 2'000ms}) : one_of({10s, 30s, 30s});
    const double share = sim::in_seconds(3 * round_trip) / sim::in_seconds(lease / 3);
    if (load + share > 1) continue;
    load += share;
    threads.emplace_back([&server, left, lease, delay = between(start_spread / 100, start_spread)] {
      sim::sleep(delay);
      hold_keys(server, "client" + std::to_string(left) + '/', lease);
    });
  }
}

}  // namespace
}  // namespace many_clients_test
