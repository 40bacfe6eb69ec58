// Plan: what one seed of the workload does. Each seed uses only some features and some faults,
// because a rare combination then gets whole runs to itself.
#pragma once

#include <memcachedlock/options.hpp>
#include <optional>
#include <string>
#include <vector>

#include "simulator/faults.hpp"

namespace workload {

/// How the clients use a key. Besides, any key but a majority's may be locked exclusively.
/// A `daily` key has a lease that outlasts the run, so no thread waits for it without a limit.
enum class Usage { exclusive, readers, slots, owners, majority, store, leader, daily };

/// How long clients pause after a loss of memory, if their `restart_window` allows it.
constexpr std::chrono::milliseconds restart_pause{2'000};
/// A grant that comes sooner after a loss of memory leaves no `^granted`.
constexpr std::chrono::milliseconds reclaim_time{1'500};

enum class Weather {
  calm,            ///< Clients may die and datagrams get lost, but nothing excuses an error.
  one_bad_server,  ///< The same, except for the keys of the first server.
  restarts,        ///< Servers only restart or are flushed. No lock is freed or lost by that.
  rough
};

/// What is done to the system from time to time.
enum class Blow {
  kill_client,
  set_wall_clock,
  pause_client,
  partition,
  pause_server,
  slow_down_server,
  break_names,
  restart_server,
  flush_server,
  replace_server
};

constexpr bool erases_memory(Blow blow) {
  return blow == Blow::restart_server || blow == Blow::flush_server || blow == Blow::replace_server;
}
constexpr bool strikes_a_client(Blow blow) {
  return blow == Blow::kill_client || blow == Blow::set_wall_clock || blow == Blow::pause_client;
}
constexpr bool delays_answers(Blow blow) {
  return blow == Blow::pause_client || blow == Blow::partition || blow == Blow::pause_server ||
         blow == Blow::slow_down_server || blow == Blow::break_names;
}

enum class Move { none, add_server, replace_server, drop_dead_server };

/// Which client processes use best-effort mode.
enum class BestEffort { none, some, all };

struct Plan {
  /// Draws a plan, with any weather unless one is given, and writes it into the trace.
  static Plan draw(std::optional<Weather> weather, BestEffort best_effort);

  // The system
  BestEffort best_effort = BestEffort::none;
  std::size_t servers = 1;  ///< In the first server list.
  bool has_names = false;
  bool allows_evictions = false;  ///< The servers run without -M.
  bool is_remote = false;      ///< The servers have names, or addresses other than loopback.
  bool has_first_use = false;  ///< No client has used the servers before.
  bool clocks_differ = false;
  bool clocks_use_margin =
      false;  ///< All servers are as fast, and all clients as slow, as allowed.
  std::size_t processes = 2;
  int threads = 1;
  std::size_t more_clients = 0;  ///< Of one more process. Each holds a key of its own.

  // The work
  std::vector<Usage> keys;
  std::chrono::milliseconds longest_lease{};  ///< Of all keys but a daily one.
  std::chrono::milliseconds daily_lease{};
  std::chrono::milliseconds restart_window{};
  sim::Time longest_work{};
  sim::Time longest_pause{};
  memcachedlock::RestartGuard guard{};
  bool has_sets = false;
  bool has_event_loops = false;
  bool has_batches = false;           ///< Operations on event loops begin at the same moments.
  bool has_crowd = false;             ///< Many threads read one key, and few write it.
  bool has_unlocked_writers = false;  ///< They make transactions conflict under a ZLock.
  bool has_busy_row = false;          ///< Bursts of plain calls of with_zlock() reuse entries.
  int max_pending = 0;                ///< Of most calls. The others have no limit.
  bool has_strict_in_soft = false;    ///< Some calls of with_rlock() run inside a with_zlock().
  bool has_retries = false;
  bool has_at_least = false;
  bool has_max_hold = false;
  bool has_short_lived_processes = false;
  bool has_clients_without_udp = false;
  bool slots_differ = false;  ///< Some acquires give another number of slots.
  bool lists_differ = false;  ///< One more process has another server list.
  Move move = Move::none;

  // The faults
  Weather weather = Weather::calm;
  sim::Faults faults;
  std::vector<Blow> blows;
  std::string slow_command;      ///< A connection often stands still just after this command.
  bool has_slow_starts = false;  ///< The same after any command, soon after a loss of memory.
  bool has_aimed_faults = false;
  bool has_outages = false;  ///< A restart of a server kills all clients too.
  sim::Time length{};        ///< When they end.

  [[nodiscard]] bool has(Usage usage) const;
  [[nodiscard]] bool has_best_effort() const { return best_effort != BestEffort::none; }
  /// Returns whether RestartGuard::known makes a new client wait for `restart_window`.
  [[nodiscard]] bool guards_new_clients() const { return restart_window > restart_pause; }
  [[nodiscard]] bool loses_memory() const;
  [[nodiscard]] bool may_miss_answers() const;
  /// Returns the longest lease with which a key is locked.
  [[nodiscard]] std::chrono::milliseconds lease_of(std::size_t key) const;
  /// Returns the longest `operation_timeout` of a client.
  [[nodiscard]] std::chrono::milliseconds longest_request() const;
  /// Returns how much later the times may be that a new client writes, if its wall clock is ahead.
  [[nodiscard]] sim::Time clock_slack() const;
  /// Returns how far a wall clock is ahead of the true time, which may be negative.
  [[nodiscard]] sim::Time draw_clock_skew() const;
  /// Returns a length just above a grace, or above a lease and the margin of its END.
  [[nodiscard]] sim::Time draw_long_delay() const;
};

inline std::string key_name(std::size_t key) { return "k" + std::to_string(key); }

}  // namespace workload
