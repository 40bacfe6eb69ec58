// Turns lock() on a temporary lock object into a one-line compiler error.
#pragma once

#include "memcachedlock/detail/export.hpp"

namespace memcachedlock::detail {

/// Fails to compile when it is instantiated. A deleted overload could not explain the mistake, and
/// would also fail traits that test for `std::declval<Lock>().lock()`.
template <bool is_named>
void reject_temporary_lock() {
  static_assert(is_named,
                "memcachedlock: a temporary lock object releases the lock at the end of the "
                "statement; store the object in a variable, and lock that variable");
}

}  // namespace memcachedlock::detail
