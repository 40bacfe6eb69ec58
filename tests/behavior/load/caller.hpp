// Caller: one thread of a group, which repeats its call and counts the results.
#pragma once

#include <map>
#include <optional>
#include <string>

#include "catalog.hpp"
#include "tally.hpp"

namespace behavior::load {

/// The calls that are working under one key.
struct Holders {
  int all = 0;
  int writers = 0;  ///< Those that do not lock in shared mode.
};

/// What the callers of one group share across their processes.
struct GroupState {
  const Group& group;
  sim::Time measured_from;
  std::map<std::string, Holders>& holders;  ///< Of all groups, by key.
  GroupTally tally = {.only_holds = group.work == sim::never};
};

class Caller {
 public:
  /// `number` is unique within the group.
  Caller(GroupState& state, int number);

  /// Repeats the call until the process is killed.
  [[noreturn]] void run(const mcl::MemcachedClient& client);
  /// Records the latency of the current call, unless it has been recorded.
  void end_wait();

 private:
  void call(const mcl::MemcachedClient& client);
  void hold(auto&& lock);
  void call_wrapper(const auto& wrapper) const;
  void work(const std::optional<mcl::Lease>& lease);
  void watch(const mcl::Lease& lease, sim::Time length);
  void count_error(std::string name);
  [[nodiscard]] bool is_measured() const { return sim::now() >= state_.measured_from; }

  GroupState& state_;
  const Group& group_;
  const int number_;
  Keys keys_;
  std::optional<sim::Time> waiting_since_;
  bool has_failed_ = false;
};

}  // namespace behavior::load
