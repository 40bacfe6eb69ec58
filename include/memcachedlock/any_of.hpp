// AnyOf: a list of exception types that signal a conflict.
#pragma once

#include "memcachedlock/detail/export.hpp"

namespace memcachedlock {

/// Combines several exception types into one ConflictError argument, for a store that reports
/// conflicts with more than one type.
///
/// ZLock, with_zlock() and LockedTransaction accept an AnyOf, and PostgresConflict is an example.
/// The AnyOf itself is never thrown, so catch the types that it lists. When the library has to
/// throw a conflict (see Transaction::outside), it throws the first type in the list.
template <class... Exceptions>
struct AnyOf {};

}  // namespace memcachedlock
