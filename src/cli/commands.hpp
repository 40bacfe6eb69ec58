// The subcommands of the command-line tool. Each function returns the tool's exit status.
#pragma once

#include <optional>
#include <string>

#include "cli/holder.hpp"
#include "cli/options.hpp"
#include "cli/run/run_options.hpp"
#include "memcachedlock/move_servers.hpp"

namespace memcachedlock::cli {

/// Runs a command while holding a lock, and returns the exit status. If a signal terminated the
/// command or interrupted the wait for the lock, this process terminates with the same signal
/// instead.
int run(const CommonOptions& common, const RunOptions& options);

int inspect_lock(const CommonOptions& common, const std::string& key);

struct ListOptions {
  /// Print only the keys, one per line, in the form that the other subcommands accept.
  bool prints_only_keys = false;
  milliseconds time_limit = default_listing_time_limit;  ///< for listing all servers together
  std::optional<Holder> holder;                          ///< Print only the locks of this process.
};
/// Prints all locks. If a server can't be listed, reports that and prints the locks of the other
/// servers.
int list(const CommonOptions& common, const ListOptions& options);

/// Forcibly releases a lock. Prompts for confirmation on the terminal unless `skips_confirmation`
/// is set.
int break_lock(const CommonOptions& common, const std::string& key, bool skips_confirmation);
/// Does the same for all locks that one process holds, except its reservations. If a server cannot
/// be listed, reports that and breaks the locks on the other servers.
int break_locks_of(const CommonOptions& common, const Holder& holder, bool skips_confirmation);

/// Checks the health and configuration of the servers. A certificate that expires soon always
/// causes a warning, but affects the exit status only if `fails_on_expiring_cert` is set.
int doctor(const CommonOptions& common, bool fails_on_expiring_cert);

int show_servers(const CommonOptions& common);

struct MoveServersOptions {
  std::string to;  ///< the new server list
  MoveOptions move;
  bool skips_confirmation = false;
};
/// Switches all clients to a new server list. Prompts for confirmation on the terminal unless
/// `options.skips_confirmation` is set.
int move_servers(const CommonOptions& common, const MoveServersOptions& options);

struct TopOptions {
  milliseconds interval{1'000};
  int count = 0;  ///< number of updates, or 0 to run until interrupted
};
int top(const CommonOptions& common, const TopOptions& options);

}  // namespace memcachedlock::cli
