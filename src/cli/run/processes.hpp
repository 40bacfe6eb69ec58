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
  bool ignores_interrupt = false;  ///< SIGINT, as the background jobs of a script do
  bool is_stopped = false;         ///< by ^Z or by SIGSTOP
  /// An ended process is listed until its parent reaps it, which the first process of a container
  /// may never do.
  bool has_ended = false;
};

/// Returns nothing if there is no such process, or /proc does not show it.
std::optional<Process> find_process(pid_t id);

/// Returns the processes that `is_root` selects and all their descendants, except those that have
/// ended. Returns none if /proc is missing, or belongs to another namespace.
std::vector<Process> process_trees(const std::function<bool(const Process&)>& is_root);

/// Returns whether the group has a process that has not ended. In doubt, returns true.
bool has_living_members(pid_t group);

/// Returns the value of an environment variable with which a process was started. Returns an empty
/// text if there is none, or it can't be read.
std::string read_environment_variable(pid_t id, std::string_view name);

}  // namespace memcachedlock::cli
