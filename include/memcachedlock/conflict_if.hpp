// ConflictIf and ConflictResult: conflicts that have no exception type of their own.
#pragma once

#include "memcachedlock/detail/export.hpp"

namespace memcachedlock {

/// Names a conflict by an exception for which `predicate` returns true, such as one with a certain
/// code.
/// @code
/// bool is_deadlock(const sql::SQLException& error) { return error.getErrorCode() == 1213; }
/// memcachedlock::with_zlock<memcachedlock::ConflictIf<sql::SQLException, is_deadlock>>(key_fn,
/// write);
/// @endcode
/// It can stand wherever an exception type can. The library can't throw it itself, so with
/// Transaction::outside, name a plain type before it.
template <class Exception, auto predicate>
struct ConflictIf {};

/// Names a conflict by a result for which `predicate` returns true.
/// @code
/// memcachedlock::with_zlock<memcachedlock::ConflictResult<&rocksdb::Status::IsBusy>>(key_fn,
/// write);
/// @endcode
/// After the last attempt the caller gets that result. It does not work with Transaction::outside
/// or LockedTransaction.
template <auto predicate>
struct ConflictResult {};

}  // namespace memcachedlock
