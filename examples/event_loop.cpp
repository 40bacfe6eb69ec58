// Coroutines of one event loop that want the same lock. No thread blocks meanwhile.
#include <boost/asio/awaitable.hpp>
#include <boost/asio/co_spawn.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/steady_timer.hpp>
#include <boost/asio/use_awaitable.hpp>
#include <chrono>
#include <cstdio>
#include <exception>

#include "memcachedlock/asio.hpp"
#include "memcachedlock/memcachedlock.hpp"

using boost::asio::awaitable;
using boost::asio::use_awaitable;
using namespace std::chrono_literals;

namespace {

awaitable<void> pause_for(boost::asio::io_context& loop, std::chrono::milliseconds time) {
  boost::asio::steady_timer timer(loop, time);
  co_await timer.async_wait(use_awaitable);
}

awaitable<void> write(boost::asio::io_context& loop, const memcachedlock::MemcachedClient& client,
                      int& sum) {
  memcachedlock::Lock lock(client, "sum");
  co_await memcachedlock::async_with_lock(
      loop, lock,
      [&]() -> awaitable<void> {
        const int seen = sum;
        co_await pause_for(loop, 1ms);  // other coroutines run, but cannot acquire the lock
        sum = seen + 1;
      },
      use_awaitable);
}

awaitable<void> give_up(boost::asio::io_context& loop,
                        const memcachedlock::MemcachedClient& client) {
  memcachedlock::RLock held(client, "report", {.owner = memcachedlock::OwnerId::unique()});
  memcachedlock::RLock wanted(client, "report", {.owner = memcachedlock::OwnerId::unique()});
  co_await memcachedlock::async_lock(loop, held, use_awaitable);
  const bool acquired =
      co_await memcachedlock::async_try_lock_for(loop, wanted, 20ms, use_awaitable);
  std::printf("acquired within 20 ms: %d\n", acquired ? 1 : 0);
  co_await memcachedlock::async_release(loop, held, use_awaitable);
}

}  // namespace

int main() {
  const auto client = memcachedlock::MemcachedClient::from_environment();
  boost::asio::io_context loop;
  const auto pass_on = [](const std::exception_ptr& error) {
    if (error) std::rethrow_exception(error);
  };
  int sum = 0;
  for (int i = 0; i < 3; ++i) co_spawn(loop, write(loop, client, sum), pass_on);
  co_spawn(loop, give_up(loop, client), pass_on);
  loop.run();
  std::printf("sum: %d\n", sum);
}

// Prints:
// acquired within 20 ms: 0
// sum: 3
