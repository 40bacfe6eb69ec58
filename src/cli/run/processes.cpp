#include "cli/run/processes.hpp"

#include <fmt/format.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <set>
#include <sstream>
#include <system_error>

namespace memcachedlock::cli {

namespace {

/// Returns whether /proc belongs to this process's PID namespace, so that its PIDs are valid for
/// kill().
bool proc_matches_pid_namespace() {
  std::error_code ignored_error;
  return std::filesystem::read_symlink("/proc/self", ignored_error) == std::to_string(getpid());
}

std::vector<Process> all_processes() {
  std::vector<Process> processes;
  if (!proc_matches_pid_namespace()) return processes;
  std::error_code error;
  for (std::filesystem::directory_iterator entry("/proc", error), end; entry != end;
       entry.increment(error)) {
    const auto id = static_cast<pid_t>(std::strtol(entry->path().filename().c_str(), nullptr, 10));
    if (auto process = find_process(id)) processes.push_back(*std::move(process));
  }
  return processes;
}

/// Returns the children of all threads of a process.
std::vector<pid_t> children_of(pid_t parent) {
  std::vector<pid_t> children;
  std::error_code error;
  for (std::filesystem::directory_iterator task(fmt::format("/proc/{}/task", parent), error), end;
       task != end; task.increment(error)) {
    std::ifstream file(task->path() / "children");
    for (pid_t child = 0; file >> child;) children.push_back(child);
  }
  return children;
}

/// Returns the descendants of a process, or all processes if the kernel does not list children.
std::vector<Process> possible_descendants_of(pid_t ancestor) {
  if (!proc_matches_pid_namespace() || access("/proc/thread-self/children", R_OK) != 0)
    return all_processes();
  std::vector<Process> descendants;
  std::set<pid_t> seen_ids;
  const auto add_children_of = [&](pid_t parent) {
    for (const pid_t id : children_of(parent)) {
      if (!seen_ids.insert(id).second) continue;
      if (auto process = find_process(id)) descendants.push_back(*std::move(process));
    }
  };
  add_children_of(ancestor);
  for (std::size_t index = 0; index < descendants.size(); ++index) {
    add_children_of(descendants[index].id);
    // A process that has exited during the search has left its children to the subreaper.
    if (index + 1 == descendants.size()) add_children_of(ancestor);
  }
  return descendants;
}

void skip_fields(std::istream& fields, int count) {
  for (std::string field; count > 0; --count) fields >> field;
}

}  // namespace

std::optional<Process> find_process(pid_t id) {
  std::ifstream file(fmt::format("/proc/{}/stat", id));
  std::string text;
  // The process name may contain newlines and parentheses, so read the whole file and search for
  // the last ')'.
  std::getline(file, text, '\0');
  const auto name_end = text.rfind(')');
  if (name_end == std::string::npos) return std::nullopt;
  const auto name_begin = text.find('(') + 1;
  Process process{.id = id, .name = text.substr(name_begin, name_end - name_begin)};
  std::istringstream fields(text.substr(name_end + 1));
  char state = 0;
  int thread_count = 0;
  fields >> state >> process.parent >> process.group >> process.session;
  constexpr int fields_before_thread_count = 13;
  skip_fields(fields, fields_before_thread_count);
  fields >> thread_count;
  constexpr int fields_before_ignored_signals = 12;
  skip_fields(fields, fields_before_ignored_signals);
  unsigned long ignored_signal_mask = 0;
  fields >> ignored_signal_mask;
  process.ignores_sigint = (ignored_signal_mask & (1UL << (SIGINT - 1))) != 0;
  process.is_stopped = state == 'T';
  // A process also shows as a zombie if its main thread has exited while other threads still run.
  process.has_exited = (state == 'Z' || state == 'X') && thread_count <= 1;
  return process;
}

std::vector<Process> process_trees(const std::function<bool(const Process&)>& is_root,
                                   pid_t ancestor) {
  std::vector<Process> processes =
      ancestor != 0 ? possible_descendants_of(ancestor) : all_processes();
  // Search breadth-first, moving the roots and then their descendants to the front of the vector.
  auto selected_end = std::ranges::partition(processes, is_root).begin();
  for (auto parent_it = processes.begin(); parent_it != selected_end; ++parent_it) {
    selected_end = std::partition(selected_end, processes.end(), [&](const Process& other) {
      return other.parent == parent_it->id;
    });
  }
  processes.erase(selected_end, processes.end());
  std::erase_if(processes, [](const Process& process) { return process.has_exited; });
  return processes;
}

bool has_living_members(pid_t group) {
  if (kill(-group, 0) != 0 && errno == ESRCH) return false;
  // Assume that the group is alive if /proc may not show all of its members. PID 1 is invisible if
  // /proc hides other users' processes (the hidepid mount option).
  if (!proc_matches_pid_namespace() || !find_process(1)) return true;
  return std::ranges::any_of(all_processes(), [&](const Process& process) {
    return process.group == group && !process.has_exited;
  });
}

std::string read_environment_variable(pid_t id, std::string_view name) {
  std::ifstream file(fmt::format("/proc/{}/environ", id));
  const std::string prefix = fmt::format("{}=", name);
  for (std::string entry; std::getline(file, entry, '\0');) {
    if (entry.starts_with(prefix)) return entry.substr(prefix.size());
  }
  return {};
}

}  // namespace memcachedlock::cli
