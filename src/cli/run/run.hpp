// memcachedlock run: executes a command while a lock is held.
#pragma once

#include "cli/run/run_options.hpp"

namespace memcachedlock::cli {

/// Returns the exit status. If a signal has ended the command, or the wait for the lock, this
/// process ends by the same signal instead.
int run(const CommonOptions& common, const RunOptions& options);

}  // namespace memcachedlock::cli
