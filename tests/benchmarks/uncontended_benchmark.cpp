// The time to acquire and release an uncontended lock, relative to a bare `add` and `delete`. The
// methods alternate in short rounds, so that a change in the machine's speed affects all alike.
#include <array>
#include <cstdio>
#include <mutex>

#include "measure.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "sides.hpp"
#include "support/fault_proxy.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"

namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;

struct Method {
  const char* name;
  std::function<void()> call;
  std::vector<double> microseconds = {};
};

template <class Lockable>
Method guarding(const char* name, Lockable& lock) {
  return {name, [&lock] { const std::lock_guard guard(lock); }};
}

void measure_round(Method& method) {
  method.call();  // The first call connects, and waits for any restart guard.
  const auto start = Clock::now();
  int calls = 0;
  for (; calls == 0 || Clock::now() < start + 100ms; ++calls) method.call();
  const std::chrono::duration<double, std::micro> elapsed = Clock::now() - start;
  method.microseconds.push_back(elapsed.count() / calls);
}

void compare(const char* title, const std::string& address, std::vector<Method> methods = {}) {
  const auto bare = memcached_add_side(address);
  const auto client = patient_client(address);
  mcl::Lock unlocked(client, new_key());
  mcl::Lock released(client, new_key());
  const auto lock_and_release = [&] {
    released.lock();
    if (released.release() != mcl::Release::released)
      throw std::runtime_error("a release has failed");
  };
  methods.insert(methods.begin(), {guarding("add and delete", *bare),
                                   guarding("unlock()", unlocked),
                                   {"release()", lock_and_release}});
  for (int round = 0; round < (brief ? 1 : 15); ++round)
    std::ranges::for_each(methods, measure_round);

  std::puts(title);
  for (const Method& method : methods) {
    const double time = median(method.microseconds);
    std::printf("  %-16s %8.1f us %6.2f\n", method.name, time,
                time / median(methods.front().microseconds));
  }
}

}  // namespace

int main() {
  const LocalServer server({"-M", "-F"});
  const std::array<LocalServer, 3> three{LocalServer({"-M", "-F"}), LocalServer({"-M", "-F"}),
                                         LocalServer({"-M", "-F"})};
  const std::string list = three[0].address() + "," + three[1].address() + "," + three[2].address();
  mcl::MajorityLock majority(patient_client(list, {.restart_window = 0s}), new_key(),
                             {.timeout = 5s});
  mcl::LockSet set(patient_client(server.address()), {new_key(), new_key()});
  compare("loopback", server.address(),
          {guarding("set of two", set), guarding("majority", majority)});

  FaultProxy proxy(server.port());
  proxy.arm({.fault = FaultProxy::Fault::delay_reply, .pause = 2ms});
  compare("2 ms of added latency", proxy.address());
}
