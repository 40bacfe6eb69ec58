// How many threads the system allows this process.
#pragma once

#include <cstddef>
#include <string>

namespace memcachedlock::detail {

/// Returns the maximum number of threads, which is the minimum of RLIMIT_NPROC and the `pids.max`
/// of every cgroup that contains this process. Limits that cannot be read are ignored. Tests pass
/// `root_directory`, which is prepended to all paths. Throws std::bad_alloc.
[[nodiscard]] std::size_t task_limit(const std::string& root_directory = {});

}  // namespace memcachedlock::detail
