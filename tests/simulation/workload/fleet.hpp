// Fleet: the servers of a run, their names, and when they have lost their memory.
#pragma once

#include <deque>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "simulator/scheduler.hpp"
#include "simulator/server.hpp"
#include "workload/plan.hpp"

namespace workload {

/// Returns clocks for a new host, as the plan allows them.
[[nodiscard]] sim::Clock draw_clock(const Plan& plan, sim::Role role);

class Fleet {
 public:
  /// Starts the servers of the first list, and a spare one after them.
  explicit Fleet(const Plan& plan);

  [[nodiscard]] std::size_t size() const { return servers_.size(); }
  [[nodiscard]] sim::Server& operator[](std::size_t at) const { return *servers_.at(at); }
  /// Returns the entry of a server list for one server, or the list from `first` to before `end`.
  [[nodiscard]] std::string address(std::size_t at) const;
  [[nodiscard]] std::string list(std::size_t first, std::size_t end) const;

  void stop(std::size_t at);
  void flush(std::size_t at);
  /// Starts a server in place of a stopped one, with its name and at another address.
  void replace(std::size_t at);
  void publish_name(std::size_t at, sim::Time delay = std::chrono::microseconds(200)) const;
  void withdraw_name(std::size_t at) const;

  /// Returns whether a server may keep a key. For a majority, and in a move, each server may.
  [[nodiscard]] bool may_keep(std::size_t at, std::size_t key) const;
  /// Returns the first time from `since` on at which a server lost its memory, or `never`. With a
  /// key, only servers count that may keep it.
  [[nodiscard]] sim::Time next_memory_loss(sim::Time since,
                                           std::optional<std::size_t> key = {}) const;
  [[nodiscard]] long memory_losses_since(sim::Time time) const;
  /// Whether a server was replaced whose address does not refuse connections.
  [[nodiscard]] bool is_one_silent() const { return is_one_silent_; }

 private:
  sim::Server& add(sim::Clock clock, bool is_new);

  const bool has_names_;
  const bool is_remote_;
  const bool allows_evictions_;
  std::deque<sim::Server> all_;
  std::vector<sim::Server*> servers_;
  std::map<std::size_t, std::string> homes_;  // of the keys that stay at one server
  std::vector<std::pair<sim::Time, std::size_t>> memory_losses_;
  bool is_one_silent_ = false;
};

}  // namespace workload
