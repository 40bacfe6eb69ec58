// ConflictIf and ConflictResult: conflicts that cannot be identified by an exception type alone.
#pragma once

#include "memcachedlock/detail/export.hpp"

namespace memcachedlock {

/// Treats an `Exception` as a conflict if `predicate` returns true for it, for example because of
/// its error code.
/// @code
/// bool is_deadlock(const sql::SQLException& error) { return error.getErrorCode() == 1213; }
/// using Deadlock = memcachedlock::ConflictIf<sql::SQLException, is_deadlock>;
/// const auto save = memcachedlock::with_zlock<Deadlock>(key_fn, write);
/// @endcode
/// A ConflictIf is accepted wherever a conflict's exception type is. The library cannot throw it,
/// so with Transaction::outside, list a plain exception type first.
///
/// A ZLock matches the error of a returned std::expected like a thrown exception of that type, so
/// use a ConflictResult to look inside a std::variant or a std::exception_ptr. With
/// Transaction::outside, a function that can return a conflict in this way causes InvalidOption.
/// run_transaction() and LockedTransaction never examine a result.
///
/// The predicate of a ConflictIf or a ConflictResult can be a function pointer, a member pointer or
/// a lambda without captures. You can combine both forms with plain exception types, and name the
/// combination with AnyOf.
template <class Exception, auto predicate>
struct ConflictIf {};

/// Treats a function's return value as a conflict if `predicate` returns true for it.
/// @code
/// using Busy = memcachedlock::ConflictResult<&rocksdb::Status::IsBusy>;
/// const auto save = memcachedlock::with_zlock<Busy>(key_fn, write);
/// @endcode
/// If the last attempt also conflicts, its return value is passed to the caller. A ConflictResult
/// cannot be used with Transaction::outside or LockedTransaction.
template <auto predicate>
struct ConflictResult {};

}  // namespace memcachedlock
