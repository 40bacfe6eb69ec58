// Writes to two objects at once. The key function returns both keys, and both locks are held.
#include <array>
#include <cstdio>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

#include "memcachedlock/memcachedlock.hpp"

namespace {

struct Account {
  std::string name;
  int sum = 0;
};

}  // namespace

int main() {
  const auto client = memcachedlock::MemcachedClient::from_environment();
  Account ann{"ann", 100};
  Account bob{"bob", 100};
  const auto transfer = memcachedlock::with_lock(
      client,
      [](const Account& from, const Account& to, int) {
        return std::array{"account/" + from.name, "account/" + to.name};
      },
      [](Account& from, Account& to, int sum) {
        from.sum -= sum;
        to.sum += sum;
      });

  // These threads name the two keys in different orders, and still cause no deadlock.
  std::vector<std::thread> threads;
  for (int i = 0; i < 4; ++i) {
    threads.emplace_back([&, i] {
      for (int round = 0; round < 25; ++round) {
        if (i % 2 == 0) {
          transfer(ann, bob, 1);
        } else {
          transfer(bob, ann, 1);
        }
      }
    });
  }
  for (std::thread& thread : threads) thread.join();

  memcachedlock::LockSet both(client, {"account/ann", "account/bob"});
  const std::lock_guard held(both);
  std::printf("ann has %d, bob has %d\n", ann.sum, bob.sum);
  return ann.sum == 100 && bob.sum == 100 ? 0 : 1;
}

// Prints:
// ann has 100, bob has 100
