// Tasks that share a thread or a wrapper, and still take turns: fibers, TBB tasks, coroutines and
// requests. Each task reads a balance, lets other tasks run, and writes the balance.
#include <tbb/global_control.h>
#include <tbb/parallel_for.h>
#include <tbb/task_arena.h>
#include <tbb/task_group.h>

#include <boost/asio/co_spawn.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/steady_timer.hpp>
#include <boost/asio/use_awaitable.hpp>
#include <boost/fiber/fiber.hpp>
#include <boost/fiber/operations.hpp>
#include <chrono>
#include <cstdio>
#include <exception>
#include <thread>
#include <vector>

#include "memcachedlock/asio.hpp"
#include "memcachedlock/memcachedlock.hpp"

using boost::asio::awaitable;
using boost::asio::use_awaitable;
using namespace std::chrono_literals;

namespace {

constexpr int deposits = 20;

const char* key_fn() { return "balance"; }

int in_fibers() {
  int balance = 0;
  const auto deposit = memcachedlock::with_lock(key_fn, [&] {
    const int seen = balance;
    boost::this_fiber::sleep_for(1ms);  // other fibers run
    balance = seen + 1;
  });
  const auto request = [&] {
    for (;; boost::this_fiber::sleep_for(5ms)) {
      try {
        if (deposit.try_call()) return;
      } catch (const memcachedlock::RestartGuardTimeout&) {  // The server is new.
      }
    }
  };
  std::vector<boost::fibers::fiber> fibers(deposits);
  for (auto& fiber : fibers) fiber = boost::fibers::fiber(request);
  for (auto& fiber : fibers) fiber.join();
  return balance;
}

int in_a_task_pool() {
  int balance = 0;
  const auto compute = [](int part) { std::this_thread::sleep_for(10ms + part * 20ms); };
  const auto deposit = memcachedlock::with_rlock(key_fn, [&] {
    const int seen = balance;
    tbb::this_task_arena::isolate([&] { tbb::parallel_for(0, 2, compute); });
    balance = seen + 1;
  });
  const tbb::global_control threads(tbb::global_control::max_allowed_parallelism, 3);
  tbb::task_arena(3).execute([&] {
    // Requests come in pairs, and the second arrives during the loop of the first.
    tbb::task_group requests;
    for (int i = 0; i < deposits; ++i) {
      requests.run([&] { deposit(); });
      std::this_thread::sleep_for(15ms);
      if (i % 2 == 1) requests.wait();
    }
  });
  return balance;
}

int in_coroutines() {
  const auto client = memcachedlock::MemcachedClient::from_environment();
  boost::asio::io_context loop;
  int balance = 0;
  const auto add_one = [&]() -> awaitable<void> {
    const int seen = balance;
    boost::asio::steady_timer timer(loop, 1ms);
    co_await timer.async_wait(use_awaitable);
    balance = seen + 1;
  };
  const auto request = [&]() -> awaitable<void> {
    memcachedlock::RLock lock(client, "balance", {.owner = memcachedlock::OwnerId::unique()});
    co_await memcachedlock::async_with_lock(loop, lock, add_one, use_awaitable);
  };
  const auto pass_on = [](const std::exception_ptr& error) {
    if (error) std::rethrow_exception(error);
  };
  for (int i = 0; i < deposits; ++i) co_spawn(loop, request(), pass_on);
  loop.run();
  return balance;
}

int with_an_owner_for_each_request() {
  int balance = 0;
  const auto add_one = [&] {
    const int seen = balance;
    std::this_thread::sleep_for(10ms);
    balance = seen + 1;
  };
  const auto deposit = [&](const memcachedlock::OwnerId& owner) {
    memcachedlock::with_rlock(key_fn, add_one, {.owner = owner})();
  };
  const auto request = [&] { deposit(memcachedlock::OwnerId::unique()); };
  std::vector<std::thread> threads(deposits);
  for (auto& thread : threads) {
    thread = std::thread(request);
    std::this_thread::sleep_for(3ms);
  }
  for (auto& thread : threads) thread.join();
  return balance;
}

}  // namespace

int main() {
  std::printf("fibers: %d of %d\n", in_fibers(), deposits);
  std::printf("task pool: %d of %d\n", in_a_task_pool(), deposits);
  std::printf("coroutines: %d of %d\n", in_coroutines(), deposits);
  std::printf("requests: %d of %d\n", with_an_owner_for_each_request(), deposits);
}

// Prints:
// fibers: 20 of 20
// task pool: 20 of 20
// coroutines: 20 of 20
// requests: 20 of 20
