// How many threads the system allows this process.
#pragma once

#include <cstddef>
#include <string>

namespace memcachedlock::detail {

/// Returns the lowest of RLIMIT_NPROC and of `pids.max` in the control groups around this process.
/// What can't be read is no limit. `root` is put before all paths. Throws std::bad_alloc.
[[nodiscard]] std::size_t task_limit(const std::string& root = {});

}  // namespace memcachedlock::detail
