// AnyOf: several exception types where one is expected.
#pragma once

#include "memcachedlock/detail/export.hpp"

namespace memcachedlock {

/// Names several exception types as one ConflictError, for a store that throws more than one.
///
/// ZLock, with_zlock() and LockedTransaction accept it; PostgresConflict is an example. If the
/// library has to throw a conflict itself, it throws the first type (Transaction::outside). An
/// AnyOf is never thrown, so catch the types that it names.
template <class... Exceptions>
struct AnyOf {};

}  // namespace memcachedlock
