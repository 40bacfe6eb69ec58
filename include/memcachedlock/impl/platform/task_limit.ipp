#include "task_limit.hpp"

#include <sys/resource.h>

#include <algorithm>
#include <array>
#include <cstdio>
#include <limits>
#include <memory>

#include "thread_guards.hpp"

namespace memcachedlock::detail {
namespace {

struct CloseFile {
  void operator()(std::FILE* file) const noexcept { std::fclose(file); }
};

auto open_to_read(const std::string& path) {
  return std::unique_ptr<std::FILE, CloseFile>(std::fopen(path.c_str(), "re"));
}

/// Returns the lowest `pids.max` of `group` and its ancestors. The mount point itself is checked
/// too, because a container may see its own cgroup there, whatever the cgroup's name.
std::size_t lowest_cgroup_limit(const std::string& mount, std::string group) {
  std::size_t lowest = std::numeric_limits<std::size_t>::max();
  for (group += '/'; group.starts_with('/');) {
    group.erase(group.rfind('/'));
    const auto file = open_to_read(mount + group + "/pids.max");
    std::size_t group_limit = 0;
    if (file && std::fscanf(file.get(), "%zu", &group_limit) == 1)
      lowest = std::min(lowest, group_limit);
  }
  return lowest;
}

}  // namespace

std::size_t task_limit(const std::string& root) {
  const ErrnoSaver errno_saver;
  const NoCancellation no_cancellation;
  std::size_t lowest = std::numeric_limits<std::size_t>::max();
  if (rlimit limit{}; getrlimit(RLIMIT_NPROC, &limit) == 0 && limit.rlim_cur < lowest)
    lowest = static_cast<std::size_t>(limit.rlim_cur);
  const auto groups = open_to_read(root + "/proc/self/cgroup");
  std::array<char, 4'096> line{};
  while (groups && std::fscanf(groups.get(), "%*d:%4095[^\n]", line.data()) == 1) {
    // In cgroup v2, the controller name is empty and the hierarchy is mounted without a
    // subdirectory.
    for (const std::string controller : {"", "pids"}) {
      if (!std::string_view(line.data()).starts_with(controller + ':')) continue;
      const std::string mount = (root + "/sys/fs/cgroup/").append(controller);
      lowest = std::min(lowest, lowest_cgroup_limit(mount, &line.at(controller.size() + 1)));
    }
  }
  return lowest;
}

}  // namespace memcachedlock::detail
