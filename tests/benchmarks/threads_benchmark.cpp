// threads_benchmark [ROUNDS [MILLISECONDS]]: many threads of one process lock free
// keys, and one thread does so over TLS. The sides take turns. Each figure is the median over the
// rounds of the rate, and of its ratio to the first side's rate in the same round.
#include <fmt/format.h>

#include <atomic>
#include <condition_variable>
#include <functional>
#include <memcachedlock/memcachedlock.hpp>
#include <mutex>
#include <thread>

#ifdef WITH_HIREDIS
#include <hiredis/hiredis.h>

#include "pipelined_redis.hpp"
#endif

#include "delay_line.hpp"
#include "measure.hpp"
#include "support/certificates.hpp"
#include "support/local_proxy.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"

namespace {

namespace mcl = memcachedlock;
using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;

int rounds = 5;
std::chrono::milliseconds length = 500ms;

/// Locks until the given time, and returns how often.
struct Contestant {
  std::string name;
  std::function<long(Clock::time_point end)> run;
};
using Step = std::function<void()>;

/// `make` returns what one thread does for each lock, given its key.
Contestant in_threads(std::string name, int count, const std::function<Step(std::string)>& make) {
  std::vector<Step> steps;
  for (int number = 0; number < count; ++number) steps.push_back(make(new_key()));
  return {std::move(name), [steps](Clock::time_point end) {
            std::atomic<long> done{0};
            std::vector<std::jthread> threads;
            for (const Step& step : steps) {
              threads.emplace_back([&] {
                std::this_thread::sleep_until(end - length);
                long own = 0;
                for (; Clock::now() < end; ++own) step();
                done += own;
              });
            }
            threads.clear();
            return done.load();
          }};
}

mcl::MemcachedClient client_at(int port, std::optional<mcl::TlsOptions> tls = {}) {
  return patient_client(
      fmt::format("127.0.0.1:{}", port),
      {.restart_window = 0s, .prefix = fmt::format("{}:", port), .tls = std::move(tls)});
}

Contestant unlocking(std::string name, int threads, const mcl::MemcachedClient& client) {
  return in_threads(std::move(name), threads, [&](const std::string& key) -> Step {
    return [lock = std::make_shared<mcl::Lock>(client, key)] { const std::lock_guard held(*lock); };
  });
}

Contestant wrapped(std::string name, int threads, const mcl::MemcachedClient& client) {
  return in_threads(std::move(name), threads, [&](const std::string& key) -> Step {
    return mcl::with_lock(
        client, [key] { return key; }, [] {});
  });
}

Contestant zlocked(int threads, const mcl::MemcachedClient& client) {
  struct Conflict {};
  return in_threads("with_zlock", threads, [&](const std::string& key) -> Step {
    return mcl::with_zlock<Conflict>(
        client, [key] { return key; }, [] {}, {.on_unavailable = mcl::OnUnavailable::fail});
  });
}

#ifdef WITH_HIREDIS
constexpr const char* unlock_script =
    "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end return 0";

void expect(bool is_well) {
  if (!is_well) throw std::runtime_error("a command has failed");
}

/// `SET NX PX`, and a script that deletes the key if it has our token, over a pool of 8
/// connections.
Contestant redis(int threads, int port) {
  struct Pool {
    ~Pool() {
      for (redisContext* const one : idle) redisFree(one);
    }
    void ask(std::vector<const char*> words, int type) {
      std::unique_lock lock(mutex);
      has_one.wait(lock, [&] { return !idle.empty(); });
      redisContext* const own = idle.back();
      idle.pop_back();
      lock.unlock();
      auto* const reply = static_cast<redisReply*>(
          redisCommandArgv(own, static_cast<int>(words.size()), words.data(), nullptr));
      expect(reply != nullptr && reply->type == type);
      freeReplyObject(reply);
      lock.lock();
      idle.push_back(own);
      has_one.notify_one();
    }
    std::mutex mutex;
    std::condition_variable has_one;
    std::vector<redisContext*> idle;
  };
  const auto pool = std::make_shared<Pool>();
  for (int count = 0; count < 8; ++count) pool->idle.push_back(redisConnect("127.0.0.1", port));
  return in_threads("Redis, 8 connections", threads, [pool](const std::string& key) -> Step {
    return [pool, key] {
      pool->ask({"SET", key.c_str(), "token", "NX", "PX", "30000"}, REDIS_REPLY_STATUS);
      pool->ask({"EVAL", unlock_script, "1", key.c_str(), "token"}, REDIS_REPLY_INTEGER);
    };
  });
}

/// The same commands, with all threads sharing one connection.
Contestant pipelined_redis(int threads, int port) {
  const auto connection = std::make_shared<PipelinedRedis>(port);
  return in_threads("Redis, pipelined", threads, [connection](const std::string& key) -> Step {
    return [connection, key] {
      connection->ask(fmt::format("SET {} token NX PX 30000\r\n", key));
      connection->ask(fmt::format("EVAL \"{}\" 1 {} token\r\n", unlock_script, key));
    };
  });
}
#endif

void compare(const std::string& title, const std::vector<Contestant>& all) {
  struct Figures {
    double rate;
    double ratio;
    double cpu_us;  // of this process, for one lock
  };
  std::vector<std::vector<Figures>> figures(all.size());
  for (int round = -1; round < rounds; ++round) {  // the first one opens the connections
    for (std::size_t at = 0; at < all.size(); ++at) {
      const auto begin = Clock::now() + 50ms;  // when all threads have started
      const std::clock_t cpu_before = std::clock();
      const auto count = static_cast<double>(all[at].run(begin + length));
      const double rate = count / std::chrono::duration<double>(Clock::now() - begin).count();
      const double cpu_us =
          1e6 * static_cast<double>(std::clock() - cpu_before) / CLOCKS_PER_SEC / count;
      if (round >= 0)
        figures[at].push_back({rate, at == 0 ? 1 : rate / figures[0].back().rate, cpu_us});
    }
  }
  fmt::print("{}\n", title);
  for (std::size_t at = 0; at < all.size(); ++at) {
    fmt::print("  {:32} {:7.0f} locks a second {:6.2f} {:7.1f} us of processor time\n",
               all[at].name, median(figures[at], &Figures::rate),
               median(figures[at], &Figures::ratio), median(figures[at], &Figures::cpu_us));
  }
}

void compare_threads(int threads, std::chrono::microseconds delay) {
  const bool is_delayed = delay != 0us;
  const LocalServer server({"-M", "-F"});
  std::deque<DelayLine> lines;
  const auto through_line = [&](int port) {
    return is_delayed ? lines.emplace_back(port, delay).port() : port;
  };
  const int port = through_line(server.port());
  [[maybe_unused]] const char* const redis_port = std::getenv("REDIS_PORT");
  std::vector<Contestant> all{

      wrapped("with_lock", threads, client_at(port)), zlocked(threads, client_at(port))};
#ifdef WITH_HIREDIS
  if (redis_port != nullptr) all.push_back(redis(threads, through_line(std::stoi(redis_port))));
#endif
  compare(fmt::format("{} threads, {} us of delay", threads, delay.count()), all);
}

void compare_servers(int threads, std::chrono::microseconds delay) {
  const LocalServer dedicated({"-M", "-F"});
  const LocalServer stock;
  std::deque<DelayLine> lines;
  const auto client_of = [&](const LocalServer& server) {
    return client_at(delay != 0us ? lines.emplace_back(server.port(), delay).port()
                                  : server.port());
  };
  compare(fmt::format("{} threads, {} us of delay, by server", threads, delay.count()),
          {wrapped("with_lock, -M -F", threads, client_of(dedicated)),
           wrapped("with_lock, stock server", threads, client_of(stock))});
}

#ifdef WITH_HIREDIS
void compare_with_pipelining(int threads, std::chrono::microseconds delay) {
  const char* const redis_port = std::getenv("REDIS_PORT");
  if (redis_port == nullptr) return;
  const LocalServer server({"-M", "-F"});
  const DelayLine to_memcached(server.port(), delay);
  const DelayLine to_redis(std::stoi(redis_port), delay);
  compare(fmt::format("{} threads, {} us of delay, with pipelining", threads, delay.count()),
          {pipelined_redis(threads, to_redis.port()),
           wrapped("with_lock", threads, client_at(to_memcached.port()))});
}
#endif

void compare_best_effort(int threads) {
  const LocalServer server({"-M", "-F"});
  const LocalProxy proxy(ProxyKind::twemproxy);
  const std::vector<std::pair<std::string, mcl::MemcachedClient>> clients{
      {"default", client_at(server.port())},
      {"best-effort", patient_client(server.address(), {.best_effort = true})},
      {"twemproxy", patient_client(proxy.address(), {.best_effort = true})}};
  std::vector<Contestant> all;
  for (const auto& [name, client] : clients) {
    all.push_back(wrapped("with_lock, " + name, threads, client));
    all.push_back(zlocked(threads, client));
    all.back().name += ", " + name;
  }
  compare(fmt::format("{} threads, loopback, by mode", threads), all);
}

void compare_tls() {
  const Certificates certificates;
  const LocalServer plain({"-M", "-F"});
  auto arguments = certificates.arguments();
  arguments.insert(arguments.end(), {"-M", "-F"});
  const LocalServer server(arguments);
  const auto inside = client_at(server.port(), certificates.of_client());
  std::vector<Contestant> all{unlocking("lock() + unlock(), plain", 1, client_at(plain.port())),
                              unlocking("lock() + unlock(), TLS", 1, inside)};
  compare("1 thread, loopback", all);
}

}  // namespace

int main(int argc, char** argv) {
  if (argc > 1) rounds = std::stoi(argv[1]);
  if (argc > 2) length = std::chrono::milliseconds(std::stoi(argv[2]));
  for (const int threads : {1, 8, 64}) compare_threads(threads, 250us);
  for (const int threads : {1, 8}) compare_threads(threads, 0us);
  for (const int threads : {1, 16, 120}) {
    compare_servers(threads, 0us);
    compare_servers(threads, 5ms);
#ifdef WITH_HIREDIS
    compare_with_pipelining(threads, 5ms);
#endif
  }
  compare_best_effort(8);
  compare_tls();
}
