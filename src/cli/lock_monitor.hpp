// Samples the servers for `top`, and derives rates from successive samples.
#pragma once

#include <chrono>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "cli/options.hpp"
#include "cli/reservations.hpp"
#include "cli/scope.hpp"
#include "cli/wait_chains.hpp"
#include "memcachedlock/detail/restart_guard_left.hpp"
#include "memcachedlock/diagnosis.hpp"
#include "memcachedlock/inspect.hpp"

namespace memcachedlock::cli {

struct ServerSample {
  std::string name;
  std::string error;
  std::vector<LockStatus> locks;  // of all scopes, because a holder can wait for any of them
  Reservations reservations;
  std::optional<Traffic> traffic;
  detail::AwaitedItems awaited_items;
  detail::RestartGuardLeft guard_left;
  std::map<std::string, double> rates;  // per second; empty until there are two samples
};

/// How long a contended lock stays free between two holders. It is computed as the mean interval
/// between releases minus the typical hold time, because timestamps from different hosts are
/// subject to clock skew. If the latency is too short to measure, `is_below_resolution` is true
/// and `time` is an upper bound.
struct HandoverLatency {
  std::chrono::microseconds time;
  bool is_below_resolution;
};

class LockMonitor {
 public:
  explicit LockMonitor(const CommonOptions& common)
      : client_(common.connect()), scope_(client_, common.scope) {}

  /// Takes a new sample of each server.
  void update();

  /// The last samples, by the name of their server.
  [[nodiscard]] const std::map<std::string, ServerSample>& samples() const { return samples_; }
  [[nodiscard]] const Scope& scope() const { return scope_; }
  /// Returns the holders of the locks in the scope, each above those that it blocks.
  [[nodiscard]] std::vector<ChainedHolder> visible_holders() const;
  /// Returns the fraction of updates in which the lock was held, counting from the update that
  /// first saw it.
  [[nodiscard]] double utilization(const LockStatus& lock) const;
  /// Returns the number of acquisitions per second, if any releases have been counted.
  [[nodiscard]] std::optional<double> acquisition_rate(const LockStatus& lock) const;
  [[nodiscard]] std::optional<HandoverLatency> handover_latency(const LockStatus& lock) const;

 private:
  using Clock = std::chrono::steady_clock;

  /// The history of one lock across updates.
  struct LockHistory {
    int first_seen_update_index = 0;
    int updates_while_held = 0;
    int last_seen_update_index = 0;
    bool has_exact_release_count = false;
    std::uint64_t releases = 0;
    /// The time and the release count at the start of the current measurement. The count has been
    /// exact at every update since then.
    Clock::time_point measurement_start;
    std::uint64_t release_count_at_start = 0;
    [[nodiscard]] std::int64_t measured_release_count() const {
      return static_cast<std::int64_t>(releases - release_count_at_start);
    }
  };

  void record_history(const ServerSample& sample, Clock::time_point now);
  /// Returns the mean time from one release to the next.
  [[nodiscard]] std::chrono::duration<double> release_interval(const LockHistory& history) const {
    return (updated_at_ - history.measurement_start) /
           static_cast<double>(history.measured_release_count());
  }
  const MemcachedClient client_;
  const Scope scope_;
  std::map<std::string, ServerSample> samples_;
  std::map<std::string, LockHistory> histories_;
  Clock::time_point updated_at_{};
  int update_count_ = 0;
};

}  // namespace memcachedlock::cli
