// Asks for a lock in a process that knows nothing of the servers.
#pragma once

#include <string>

#include "scenario.hpp"

/// Returns whether try_lock() succeeds in a new process, which then ends.
inline bool newcomer_gets(const std::string& list, const std::string& key) {
  bool is_acquired = false;
  sim::Process([&] {
    try {
      is_acquired = mcl::Lock(mcl::MemcachedClient(list, only_pausing), key).try_lock();
    } catch (const mcl::ServersDiffer&) {
    }
  }).join();
  return is_acquired;
}
