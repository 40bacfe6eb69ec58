// service_benchmark [ROUNDS [MILLISECONDS]]: a busy service. Its processes have many requests at a
// time, each of which locks a random key and sleeps, as if it asked a store. Answers of memcached
// come 1 ms late. Two sides take turns, and each figure is the median over the rounds.
#include <fmt/format.h>
#include <sys/mman.h>

#include <atomic>
#include <boost/asio.hpp>
#include <memcachedlock/asio.hpp>
#include <memcachedlock/memcachedlock.hpp>
#include <random>
#include <span>
#include <thread>

#include "delay_line.hpp"
#include "measure.hpp"
#include "support/local_server.hpp"

namespace {

namespace asio = boost::asio;
namespace mcl = memcachedlock;
using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;

int rounds = 7;
std::chrono::milliseconds length = 1'500ms;

struct Load {
  int processes;
  int requests;  // of each process
  int keys;
  bool is_on_loop = false;
  mcl::Mode mode = mcl::Mode::exclusive;
  std::chrono::milliseconds hold = 2ms;
};

/// The waits of all processes, in shared memory.
struct Waits {
  std::atomic<std::size_t> count;
  std::array<float, 4'000'000> milliseconds;
};

/// One measurement. An error or a lost lease ends its process, and so the benchmark.
class Service {
 public:
  Service(const Load& load, int port, Waits& waits)
      : load_(load),
        client_(fmt::format("127.0.0.1:{}", port), {.connect_timeout = brief ? 60s : 1s,
                                                    .operation_timeout = brief ? 60s : 1s,
                                                    .restart_window = 0s}),
        waits_(waits) {}

  void run_process() {
    asio::io_context loop;
    std::vector<std::jthread> threads;
    for (int number = 0; number < load_.requests; ++number) {
      if (load_.is_on_loop) {
        co_spawn(loop, on_loop(), [](const std::exception_ptr& error) {
          if (error) std::rethrow_exception(error);
        });
      } else {
        threads.emplace_back([this] { in_thread(); });
      }
    }
    loop.run();
  }

 private:
  void in_thread() {
    for (auto asked = Clock::now(); asked < end_; asked = Clock::now()) {
      mcl::Lock lock = random_lock();
      lock.lock();
      note_wait(asked);
      std::this_thread::sleep_for(load_.hold);
      check(lock.release());
    }
  }

  asio::awaitable<void> on_loop() {
    const auto loop = co_await asio::this_coro::executor;
    asio::steady_timer timer(loop);
    for (auto asked = Clock::now(); asked < end_; asked = Clock::now()) {
      mcl::Lock lock = random_lock();
      co_await mcl::async_lock(loop, lock, asio::use_awaitable);
      note_wait(asked);
      timer.expires_after(load_.hold);
      co_await timer.async_wait(asio::use_awaitable);
      check(co_await mcl::async_release(loop, lock, asio::use_awaitable));
    }
  }

  [[nodiscard]] mcl::Lock random_lock() const {
    thread_local std::minstd_rand random(std::random_device{}());
    const int key = std::uniform_int_distribution(1, load_.keys)(random);
    return {client_, stem_ + std::to_string(key), {.mode = load_.mode}};
  }

  void note_wait(Clock::time_point asked) {
    const auto now = Clock::now();
    if (now < end_ - length || now > end_) return;
    waits_.milliseconds.at(waits_.count++) =
        std::chrono::duration<float, std::milli>(now - asked).count();
  }

  static void check(mcl::Release outcome) {
    if (outcome != mcl::Release::released) throw std::runtime_error("a lease was lost");
  }

  const Load load_;
  const mcl::MemcachedClient client_;
  Waits& waits_;
  const std::string stem_ = new_key();
  const Clock::time_point end_ = Clock::now() + length / 2 + length;  // with a time to warm up
};

struct Figures {
  double rate = 0;
  double p99 = 0;
  double megabytes = 0;  // of the largest process
  double rate_ratio = 1;
  double p99_ratio = 1;
};

Figures measure(const Load& load, int port) {
  void* const memory =
      mmap(nullptr, sizeof(Waits), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  if (memory == MAP_FAILED) throw std::bad_alloc();
  Waits& waits = *new (memory) Waits;
  Service service(load, port, waits);
  std::vector<pid_t> processes(static_cast<std::size_t>(load.processes));
  for (pid_t& process : processes) {
    process = fork();
    if (process != 0) continue;
    service.run_process();
    _exit(EXIT_SUCCESS);
  }
  Figures figures;
  for (const pid_t process : processes) {
    int status = 0;
    rusage used{};
    if (process < 0 || wait4(process, &status, 0, &used) < 0 || status != 0)
      throw std::runtime_error("a process has failed");
    figures.megabytes = std::max(figures.megabytes, static_cast<double>(used.ru_maxrss) / 1'024);
  }
  const std::size_t count = waits.count;
  std::ranges::sort(std::span(waits.milliseconds).first(count));
  figures.rate = static_cast<double>(count) / std::chrono::duration<double>(length).count();
  figures.p99 = static_cast<double>(waits.milliseconds.at(count * 99 / 100));
  munmap(memory, sizeof(Waits));
  return figures;
}

void compare(std::string_view title, const Load& first, const Load& second) {
  const LocalServer server;
  const DelayLine line(server.port(), 1ms);
  std::array<std::vector<Figures>, 2> sides;
  for (int round = 0; round < rounds; ++round) {
    const Figures one = sides[0].emplace_back(measure(first, line.port()));
    Figures& other = sides[1].emplace_back(measure(second, line.port()));
    other.rate_ratio = other.rate / one.rate;
    other.p99_ratio = other.p99 / one.p99;
  }
  fmt::print("{:38}", title);
  for (const auto& side : sides) {
    fmt::print(" | {:6.0f}/s, p99 {:4.0f} ms, {:3.0f} MB", median(side, &Figures::rate),
               median(side, &Figures::p99), median(side, &Figures::megabytes));
  }
  fmt::print(" | rate {:.2f}, p99 {:.2f}\n", median(sides[1], &Figures::rate_ratio),
             median(sides[1], &Figures::p99_ratio));
  std::fflush(stdout);
}

void compare_with_loop(std::string_view name, const Load& threads) {
  Load loop = threads;
  loop.is_on_loop = true;
  compare(
      fmt::format("{}: {} x {} requests, {} keys", name, loop.processes, loop.requests, loop.keys),
      threads, loop);
}

}  // namespace

int main(int argc, char** argv) {
  if (argc > 1) rounds = std::stoi(argv[1]);
  if (argc > 2) length = std::chrono::milliseconds(std::stoi(argv[2]));
  fmt::print("threads | event loop | the second relative to the first\n");
  compare_with_loop("few", {4, 16, 8});
  if (brief) return 0;
  compare_with_loop("hot", {2, 128, 64});
  compare_with_loop("some", {2, 128, 1'000});
  compare_with_loop("free", {1, 256, 1'000'000});
  compare("event loop: some | ten times that", {2, 128, 1'000, true}, {2, 1'280, 10'000, true});
  compare("300 readers: own keys | one key", {1, 300, 1'000'000, false, mcl::Mode::shared, 100ms},
          {1, 300, 1, false, mcl::Mode::shared, 100ms});
}
