// The servers, client processes and command line of the benchmarks on the delayed network.
#pragma once

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <functional>
#include <list>
#include <mutex>
#include <pqxx/pqxx>
#include <random>
#include <stdexcept>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "delayed_network.hpp"
#include "measure.hpp"
#include "memcachedlock/memcachedlock.hpp"
#include "sides.hpp"
#include "support/between_processes.hpp"
#include "support/child.hpp"
#include "support/local_postgres.hpp"
#include "support/local_server.hpp"
#include "support/patient_client.hpp"
#include "support/program.hpp"
#include "support/temporary_directory.hpp"

namespace mcl = memcachedlock;
using Clock = std::chrono::steady_clock;
using Milliseconds = std::chrono::duration<double, std::milli>;

// Host 0 runs the servers. The ports are always free, because the network is private.
inline constexpr int memcached_port = 11211;
inline constexpr int redis_port = 6379;
inline constexpr int sidecar_port = 22121;
inline const std::string server_host = DelayedNetwork::address_of(0);
inline const std::string memcached_address = fmt::format("{}:{}", server_host, memcached_port);
inline const std::string redis_address = fmt::format("{}:{}", server_host, redis_port);
inline const std::string sidecar_address = fmt::format("127.0.0.1:{}", sidecar_port);
inline const std::string postgres_address = "user=test dbname=postgres host=" + server_host;

// With the default window, no client would get a lock in the first 30 s of the new, remote server.
inline constexpr std::chrono::seconds short_restart_window{1};

inline pqxx::result execute(pqxx::connection& connection, const std::string& sql) {
  return pqxx::nontransaction(connection).exec(sql);
}

/// Waits until a program listens on `port` of the calling thread's host.
inline void await_listener(int port, const std::string& name) {
  const auto is_listening = [&] {
    return !Program({"ss", "-ltnH", fmt::format("sport = :{}", port)}).wait().output.empty();
  };
  if (!eventually(is_listening)) throw std::runtime_error(name + " did not start");
}

/// The network, with memcached, PostgreSQL and Redis on host 0.
class Cluster {
 public:
  explicit Cluster(std::size_t client_hosts)
      : network_(client_hosts + 1),
        memcached_(server_host, memcached_port),
        postgres_(fmt::format(
            "-c fsync=off -c listen_addresses={} -c hba_file={}", server_host,
            write_file("hba.conf", "local all all trust\nhost all all samenet trust\n"))) {
    start(redis_port, {"redis-server", "--bind", server_host, "--protected-mode", "no", "--save",
                       "", "--dir", directory_.path()});
    wait_out_restart_pause();
  }

  /// Starts a twemproxy at `sidecar_address` on `host`.
  void start_sidecar(std::size_t host) {
    const std::string pool =
        write_file("proxy.yml", fmt::format("pool:\n  listen: {}\n  servers:\n    - {}:1\n",
                                            sidecar_address, memcached_address));
    network_.enter(host);
    start(sidecar_port, {"nutcracker", "-c", pool, "-a", "127.0.0.1", "-o", "/dev/null"});
  }

  DelayedNetwork& network() { return network_; }

  pqxx::result query(const std::string& sql) const {
    pqxx::connection connection(postgres_.address());
    return execute(connection, sql);
  }

  /// Returns the median round-trip time from a client host to memcached.
  Milliseconds measure_round_trip() const {
    network_.enter(1);
    const auto side = memcached_add_side(memcached_address);
    std::array<Milliseconds, 11> times{};
    for (Milliseconds& time : times) {
      const auto start = Clock::now();
      side->lock();
      side->unlock();
      time = (Clock::now() - start) / 2;
    }
    std::sort(times.begin(), times.end());
    return times[times.size() / 2];
  }

 private:
  /// Returns the file's path. Everyone can read it, because PostgreSQL runs as another user.
  std::string write_file(const std::string& name, const std::string& contents) const {
    namespace fs = std::filesystem;
    std::string path = directory_.path() + '/' + name;
    std::ofstream(path) << contents;
    fs::permissions(directory_.path(), fs::perms::others_exec, fs::perm_options::add);
    fs::permissions(path, fs::perms::others_read, fs::perm_options::add);
    return path;
  }

  void start(int port, const std::vector<std::string>& command) {
    programs_.emplace_back(command);
    await_listener(port, command[0]);
  }

  /// Uses a child process, so that the clients do not inherit any state of the library.
  static void wait_out_restart_pause() {
    const pid_t child = in_child([] {
      mcl::Lock lock(patient_client(memcached_address, {.restart_window = short_restart_window}),
                     "first");
      const std::lock_guard guard(lock);
      return true;
    });
    if (!ended_well(child)) throw std::runtime_error("cannot acquire the first lock");
  }

  const TemporaryDirectory directory_;
  DelayedNetwork network_;
  LocalServer memcached_;
  LocalPostgres postgres_;
  std::list<Program> programs_;
};

/// Runs one process per client host, whose threads each repeat a call until finish().
class Load {
 public:
  struct Options {
    std::string name;  ///< Identifies the measurement in error messages.
    std::size_t hosts;
    std::size_t threads;  ///< Per host.
    std::string servers = memcached_address;
    mcl::ClientOptions client{.restart_window = short_restart_window};
  };
  /// Runs once in each thread with the client of its host, and returns the call to repeat.
  using Connect = std::function<std::function<void()>(const mcl::MemcachedClient&)>;

  /// Returns when all threads have connected.
  Load(Cluster& cluster, Options options, const Connect& connect) : options_(std::move(options)) {
    for (std::size_t host = 1; host <= options_.hosts; ++host) {
      children_.push_back(in_child([&] {
        cluster.network().enter(host);
        run_host(connect);
        return true;
      }));
    }
    if (!eventually([&] { return state_->connected == options_.hosts * options_.threads; })) {
      throw std::runtime_error(options_.name + ": the clients did not connect");
    }
  }

  /// Waits for the calls in flight. Throws if any call threw or a process crashed.
  void finish() {
    state_->stop = true;
    if (!std::all_of(children_.begin(), children_.end(), ended_well) || state_->failed) {
      throw std::runtime_error(options_.name + ": a client failed");
    }
  }

 private:
  struct State {
    std::atomic<std::size_t> connected{0};
    std::atomic<bool> stop{false};
    std::atomic<bool> failed{false};
  };

  void run_host(const Connect& connect) const {
    const auto client = brief ? patient_client(options_.servers, options_.client)
                              : mcl::MemcachedClient(options_.servers, options_.client);
    std::vector<std::jthread> threads;
    for (std::size_t i = 0; i < options_.threads; ++i) {
      threads.emplace_back([&] {
        try {
          repeat(connect(client));
        } catch (const std::exception& error) {
          if (!state_->failed.exchange(true)) fmt::print(stderr, "{}\n", error.what());
        }
      });
    }
  }

  void repeat(const std::function<void()>& call) const {
    std::minstd_rand random(std::random_device{}());
    ++state_->connected;
    do {
      call();
      const std::chrono::microseconds think_time(random() % 1000);
      std::this_thread::sleep_for(think_time);
    } while (!state_->stop);
  }

  const Options options_;
  const Shared<State> state_;
  std::vector<pid_t> children_;
};

/// Calls `run` with the arguments [ROUNDS [MILLISECONDS]], and returns the exit status.
inline int benchmark_main(const char* name, int argc, char** argv,
                          std::chrono::milliseconds default_time,
                          void (*run)(int rounds, std::chrono::milliseconds time)) {
  const int rounds = argc > 1 ? std::atoi(argv[1]) : 3;
  const auto time = argc > 2 ? std::chrono::milliseconds(std::atoi(argv[2])) : default_time;
  if (argc > 3 || rounds < 1 || time.count() < 1) {
    fmt::print(stderr, "usage: {} [ROUNDS [MILLISECONDS]]\n", name);
    return 2;
  }
  if (!DelayedNetwork::is_permitted()) {
    fmt::print(stderr, "{} was skipped: it needs root, network namespaces and /dev/net/tun\n",
               name);
    return 77;
  }
  try {
    run(rounds, time);
    return 0;
  } catch (const std::exception& error) {
    fmt::print(stderr, "{}: {}\n", name, error.what());
    return 1;
  }
}
