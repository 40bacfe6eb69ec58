// A private network with latency. Unlike a TCP relay, it also delays the UDP notifications that
// clients send to each other. It uses TUN devices because not every kernel has netem.
#pragma once

#include <sys/types.h>

#include <atomic>
#include <chrono>
#include <cstddef>
#include <string>
#include <vector>

#include "support/between_processes.hpp"

struct Impairment {
  int added_round_trip_ms = 0;
  unsigned loss_percent = 0;
};

/// Each host is a network namespace that can reach only the other hosts. Hosts are numbered from 0.
class DelayedNetwork {
 public:
  /// Returns whether this process may create network namespaces and TUN devices.
  static bool is_permitted();
  static std::string address_of(std::size_t host);

  /// Leaves the calling thread on host 0.
  explicit DelayedNetwork(std::size_t hosts);
  ~DelayedNetwork();
  DelayedNetwork(const DelayedNetwork&) = delete;
  DelayedNetwork& operator=(const DelayedNetwork&) = delete;

  /// Moves the calling thread to `host`. Its new sockets, threads and processes belong there too.
  void enter(std::size_t host) const;
  /// Delays every packet between two hosts by half of `round_trip`.
  void set_delay(std::chrono::microseconds round_trip) { *one_way_ = round_trip / 2; }

  /// Degrades all links of host 0.
  void impair_first_host(Impairment impairment) { *impairment_ = impairment; }

 private:
  [[noreturn]] void relay_packets() const;

  std::vector<int> namespaces_;
  std::vector<int> devices_;
  Shared<std::atomic<std::chrono::microseconds>> one_way_;
  Shared<std::atomic<Impairment>> impairment_;
  pid_t relay_ = -1;
};
