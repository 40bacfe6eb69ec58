#pragma once

#include <string>

#include "support/local_server.hpp"

/// Stores large items until the server has evicted one. Locks are in other slab classes, so they
/// are not affected.
inline void fill_until_eviction(const LocalServer& server) {
  const std::string value(100'000, 'x');
  for (int number = 0; server.counted({"evictions"}) == 0; ++number)
    server.ask("set filler" + std::to_string(number) + " 0 0 100000\r\n" + value);
}
