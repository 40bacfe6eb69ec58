// The processes of this host, as /proc shows them.
#pragma once

#include <sys/types.h>

#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace memcachedlock::cli {

struct Process {
  pid_t id = 0;
  pid_t parent = 0;
  pid_t group = 0;
  pid_t session = 0;
  std::string name;
  bool ignores_sigint = false;  ///< ignores SIGINT, as a script's background jobs do
  bool is_stopped = false;      ///< stopped by Ctrl-Z or SIGSTOP
  /// The process is a zombie. It stays in /proc until its parent reaps it, which PID 1 of a
  /// container may never do.
  bool has_exited = false;
};

/// Returns nullopt if the process does not exist or is not visible in /proc.
std::optional<Process> find_process(pid_t id);

/// Returns the processes that `is_root` selects and all their descendants, excluding zombies. The
/// result is empty if /proc is not mounted or belongs to another PID namespace.
///
/// If all roots are children of one subreaper, pass it as `ancestor`, which avoids reading every
/// process of the host.
std::vector<Process> process_trees(const std::function<bool(const Process&)>& is_root,
                                   pid_t ancestor = 0);

/// Returns whether the process group has a member that is not a zombie. Returns true if that cannot
/// be determined.
bool has_living_members(pid_t group);

/// Returns the value that an environment variable had when the process started, or an empty string
/// if the variable was not set or cannot be read.
std::string read_environment_variable(pid_t id, std::string_view name);

}  // namespace memcachedlock::cli
