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

/// Returns the lowest `pids.max` of `cgroup_path` and its ancestors. The mount point itself is
/// checked too, because a container may have its own cgroup mounted there, whatever path
/// /proc/self/cgroup reports.
std::size_t lowest_cgroup_limit(const std::string& mount_point, std::string cgroup_path) {
  std::size_t lowest_limit = std::numeric_limits<std::size_t>::max();
  for (cgroup_path += '/'; cgroup_path.starts_with('/');) {
    cgroup_path.erase(cgroup_path.rfind('/'));
    const auto file = open_to_read(mount_point + cgroup_path + "/pids.max");
    std::size_t cgroup_limit = 0;
    if (file && std::fscanf(file.get(), "%zu", &cgroup_limit) == 1)
      lowest_limit = std::min(lowest_limit, cgroup_limit);
  }
  return lowest_limit;
}

}  // namespace

std::size_t task_limit(const std::string& root_directory) {
  const ErrnoSaver errno_saver;
  const NoCancellation no_cancellation;
  std::size_t lowest_limit = std::numeric_limits<std::size_t>::max();
  if (rlimit limit{}; getrlimit(RLIMIT_NPROC, &limit) == 0 && limit.rlim_cur < lowest_limit)
    lowest_limit = static_cast<std::size_t>(limit.rlim_cur);
  const auto cgroup_file = open_to_read(root_directory + "/proc/self/cgroup");
  std::array<char, 4'096> line{};
  while (cgroup_file && std::fscanf(cgroup_file.get(), "%*d:%4095[^\n]", line.data()) == 1) {
    // In cgroup v2, the controller name is empty and the hierarchy is mounted without a
    // subdirectory.
    for (const std::string controller : {"", "pids"}) {
      if (!std::string_view(line.data()).starts_with(controller + ':')) continue;
      const std::string mount_point = (root_directory + "/sys/fs/cgroup/").append(controller);
      lowest_limit =
          std::min(lowest_limit, lowest_cgroup_limit(mount_point, &line.at(controller.size() + 1)));
    }
  }
  return lowest_limit;
}

}  // namespace memcachedlock::detail
