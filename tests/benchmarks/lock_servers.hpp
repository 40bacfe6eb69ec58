// The three memcached servers of the benchmarks of majority locks.
#pragma once

#include "cluster.hpp"

class LockServers {
 public:
  static constexpr std::size_t count = 3;

  /// Starts a memcached on `first_host` and on each of the next two hosts, and waits until they
  /// grant leases of `options.restart_window`.
  LockServers(const DelayedNetwork& network, std::size_t first_host, mcl::ClientOptions options,
              std::vector<std::string> arguments = {})
      : options_(std::move(options)) {
    arguments.insert(arguments.begin(), {"memcached", "-M", "-F", "-t1", "-uroot"});
    for (std::size_t host = first_host; host < first_host + count; ++host) {
      network.enter(host);
      programs_.emplace_back(arguments);
      await_listener(memcached_port, "memcached");
      list_ += DelayedNetwork::address_of(host) + ",";
    }

    using namespace std::chrono_literals;
    const auto await_restart_guard = [&] {
      const mcl::LockOptions first{.timeout = options_.restart_window, .majority = true};
      return mcl::Lock(make_client(10s), "first", first).try_lock_for(1min);
    };
    if (!ended_well(in_child(await_restart_guard)))
      throw std::runtime_error("cannot acquire the first lock");
    std::this_thread::sleep_for(3s);  // New clients time the guard on the servers' coarse clocks.
  }

  [[nodiscard]] mcl::MemcachedClient make_client(std::chrono::milliseconds network_timeout) const {
    mcl::ClientOptions options = options_;
    options.connect_timeout = options.operation_timeout = network_timeout;
    return mcl::MemcachedClient(list_, options);
  }
  [[nodiscard]] const std::string& list() const { return list_; }
  [[nodiscard]] const std::list<Program>& programs() const { return programs_; }

 private:
  const mcl::ClientOptions options_;
  std::string list_;
  std::list<Program> programs_;
};

/// The work of a request, which counts overlapping holders across processes.
class ExclusiveWork {
 public:
  static constexpr int hot_keys = 9;
  static constexpr int all_keys = 100'000;

  void run(int row) const {
    std::atomic<bool>& is_held = is_held_->at(static_cast<std::size_t>(row));
    if (is_held.exchange(true)) ++*overlaps_;
    std::this_thread::sleep_for(std::chrono::milliseconds(3));
    is_held = false;
  }
  void throw_if_overlapped() const {
    if (*overlaps_ != 0) throw std::runtime_error("two holders overlapped");
  }

 private:
  const Shared<std::array<std::atomic<bool>, all_keys>> is_held_;
  const Shared<std::atomic<int>> overlaps_;
};
