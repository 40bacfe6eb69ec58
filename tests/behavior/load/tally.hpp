// What the simulation of one row counts.
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "behavior/application.hpp"
#include "simulator/time.hpp"

namespace behavior::load {

struct GroupTally {
  /// The group holds its locks for good, so it has no throughput or latency.
  bool only_holds = false;

  // These exclude the warm-up.
  std::int64_t completed_calls = 0;
  std::vector<sim::Time> latencies = {};

  // These include it, because a failure matters whenever it occurs.
  std::optional<sim::Time> least_lease_left = {};
  std::int64_t errors = 0;
  std::set<std::string> error_names = {};
  std::int64_t overlaps = 0;
};

/// Observes all clients of a row.
struct ClientTally final : Warnings {
  void on_event(const mcl::Event& event) override {
    if (event.kind == mcl::EventKind::proceeded_unlocked) ++unlocked_calls;
  }
  void on_round_trip(std::string_view /*server*/, std::chrono::nanoseconds /*duration*/) override {
    ++round_trips;
  }
  void on_grant(std::string_view /*server*/, mcl::GrantKind kind) override {
    if (kind != mcl::GrantKind::late) ++grants;
    if (kind == mcl::GrantKind::polled) ++polled_grants;
  }

  std::int64_t round_trips = 0;
  std::int64_t unlocked_calls = 0;
  std::int64_t grants = 0;
  std::int64_t polled_grants = 0;
};

struct Tally {
  sim::Time duration;
  std::vector<GroupTally> groups;
  ClientTally clients;
  std::int64_t bytes;  ///< What the servers received and sent after the warm-up.
};

}  // namespace behavior::load
