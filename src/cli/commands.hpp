// The commands. Each one returns the exit status of the program.
#pragma once

#include <string>

#include "cli/options.hpp"
#include "cli/run/run_options.hpp"
#include "memcachedlock/move_servers.hpp"

namespace memcachedlock::cli {

/// Executes a command while a lock is held.
/// Returns the exit status. If a signal has ended the command, or the wait for the lock, this
/// process ends by the same signal instead.
int run(const CommonOptions& common, const RunOptions& options);

int inspect_lock(const CommonOptions& common, const std::string& key);

struct ListOptions {
  bool names = false;           ///< print only the keys, one a line, as other commands take them
  milliseconds within{60'000};  ///< limit for all servers together
};
/// Prints all locks. If a server can't be listed, reports that and prints the locks of the other
/// servers.
int list(const CommonOptions& common, const ListOptions& options);

/// Frees a lock. Asks on the terminal first, unless `yes` is set.
int break_lock(const CommonOptions& common, const std::string& key, bool yes);

/// With `fails_on_expiry`, a certificate that ends soon changes the exit status as other warnings
/// do.
int doctor(const CommonOptions& common, bool fails_on_expiry);

int show_servers(const CommonOptions& common);

struct MoveServersOptions {
  std::string to;  ///< the new list
  MoveOptions move;
  bool yes = false;
};
/// Makes all clients use another server list. Asks on the terminal first, unless `yes` is set.
int move_servers(const CommonOptions& common, const MoveServersOptions& options);

struct TopOptions {
  milliseconds interval{1'000};
  int count = 0;  ///< number of updates; 0: until the user or a signal ends it
};
int top(const CommonOptions& common, const TopOptions& options);

}  // namespace memcachedlock::cli
