// FenceOptions: where fence() keeps its tokens.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <string>

namespace memcachedlock {

/// Options of fence(), create_fence_table() and reset_fence(). All writers of a key must use the
/// same table.
struct FenceOptions {
  /// The schema of the table `memcachedlock_fence`; in SQLite, the name of an attached database.
  ///
  /// Give the name without quotation marks. Its case counts in PostgreSQL. If it is empty, the
  /// table is the first one of that name that the connection finds.
  std::string schema{};
};

}  // namespace memcachedlock
