// memcachedlock run --no-fork: the command replaces this process.
#pragma once

#include "cli/run/run_options.hpp"

namespace memcachedlock::cli {

/// Executes the command in this process, while a helper process (the keeper) holds the lock. The
/// keeper is not a child of this process. Returns an exit status only if the command was not
/// started.
int run_in_place(const CommonOptions& common, const RunOptions& options);

}  // namespace memcachedlock::cli
