// Keeps the library's code in memory if it is part of a plugin.
#pragma once

namespace memcachedlock::detail {

/// Makes dlclose() keep the shared object that contains this copy of the library. Call it before
/// you register a handler that dlclose() does not remove, because the process would otherwise crash
/// when it calls that handler. Thread-safe.
void pin_this_module() noexcept;

}  // namespace memcachedlock::detail
