// memcachedlock run --no-fork: the command replaces this process.
#pragma once

#include "cli/run/run_options.hpp"

namespace memcachedlock::cli {

/// Executes the command in this process, while a second process keeps the lock. The second process
/// is no child of this one. Returns only if the command was not started, with the exit status.
int run_in_place(const CommonOptions& common, const RunOptions& options);

}  // namespace memcachedlock::cli
