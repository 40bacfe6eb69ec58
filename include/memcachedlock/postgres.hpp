// PostgreSQL (libpqxx 6.4 or later, or 7): conflicts, transactions that keep locks, and a fence.
// Only programs that include this header need libpqxx.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <pqxx/pqxx>
#include <string>

#include "memcachedlock/detail/fence.hpp"
#include "memcachedlock/detail/plain_text.hpp"
#include "memcachedlock/detail/postgres.hpp"
#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/lease.hpp"
#include "memcachedlock/transaction.hpp"
#include "memcachedlock/zlock.hpp"

namespace memcachedlock {

/// The conflicts of PostgreSQL: `could not serialize access` and `deadlock detected`.
///
/// Use it with with_zlock() for writers in front of the database. A writer gets the lock before it
/// begins its transaction, so waiting costs the database nothing:
/// @code
/// auto write = memcachedlock::with_zlock<memcachedlock::PostgresConflict>(
///     client, key_of_page, [&](const Page& page) {
///       pqxx::transaction<pqxx::serializable> work(connection);
///       // ...
///       work.commit();
///     });
/// @endcode
/// pqxx::in_doubt_error is no conflict. After it, find out whether the transaction was committed.
using PostgresConflict = AnyOf<pqxx::serialization_failure, pqxx::deadlock_detected>;

/// A SERIALIZABLE transaction that keeps locks until it has ended.
///
/// It is made with a pqxx::connection, which no other transaction can use meanwhile. Acquire the
/// locks before its first statement, because that statement takes the snapshot that the transaction
/// reads.
using PostgresTransaction =
    LockedTransaction<pqxx::transaction<pqxx::serializable>, PostgresConflict>;

/// The statement that creates the table of fence(): see create_fence_table().
inline constexpr const char* postgres_fence_table =
    // `CREATE TABLE IF NOT EXISTS` alone can fail if several processes run it at the same time.
    "DO $$BEGIN PERFORM pg_advisory_xact_lock(hashtextextended('memcachedlock_fence', 0));"
    " CREATE TABLE IF NOT EXISTS memcachedlock_fence"
    " (key text PRIMARY KEY, token text COLLATE \"C\" NOT NULL); END$$";

/// Refuses a late writer: throws LeaseLost if a later holder of `key` has already called fence().
///
/// Call it in each transaction that writes under the lock, as the first statement. What a READ
/// COMMITTED transaction has read before the call may be out of date. Every writer of the key must
/// call it. If two holders write at the same time, one of them gets a PostgresConflict. Without a
/// lock the token is {0, 0}, and only the transactions protect the data.
///
/// If each row has a key of its own, a column of the row can replace the call and its table.
/// Declare it as `token text COLLATE "C" NOT NULL DEFAULT ''`, and set it to
/// FencingToken::to_string(). The transaction must be REPEATABLE READ or SERIALIZABLE. A late
/// writer changes 0 rows then:
/// @code
/// UPDATE pages SET text = $1, token = $2 WHERE id = $3 AND token <= $2
/// @endcode
/// @throws LeaseLost if the writer is late. Abort the transaction and begin again.
inline void fence(pqxx::transaction_base& work, const std::string& key, const FencingToken& token) {
  if (!token) return;
  const std::string text = token.to_string();
  detail::rename_earlier_fence(work, key);
  const pqxx::result done =
      detail::exec_params(work, detail::fence_statement, detail::database_key(key), text);
  if (done.affected_rows() == 1) return;
  detail::refuse_late_writer(key, text);
}
/// Deleted, because two literals in braces are no key.
void fence(pqxx::transaction_base&, detail::TwoLiterals, const FencingToken&) = delete;

/// Refuses a late writer by all fencing tokens of a lease. A MajorityLock needs this function.
inline void fence(pqxx::transaction_base& work, const Lease& lease) {
  for (const auto& [key, token] : lease.fencing_tokens()) fence(work, key, token);
}

/// Refuses a late writer of some of the keys of a LockSet. `lease` is that of the set.
template <class Keys>
void fence(pqxx::transaction_base& work, const Keys& keys, const Lease& lease) {
  for (const std::string& key : detail::fenced_keys(keys)) {
    fence(work, key, lease.fencing_token(key));
  }
}

/// Creates the table of fence() if it does not exist. Several processes may do so at the same time.
///
/// The table `memcachedlock_fence` has the latest token of each key. It shows unprintable bytes of
/// a key as `\xHH`, and a long key as its digest.
inline void create_fence_table(pqxx::transaction_base& work) { work.exec(postgres_fence_table); }

/// Forgets the fencing token of `key`, so that fence() accepts lower ones again.
///
/// This is only needed if all memcached servers were replaced at once, because tokens begin anew
/// then. Call it when no earlier holder can still be at work, because its writes are not refused
/// afterwards.
inline void reset_fence(pqxx::transaction_base& work, const std::string& key) {
  detail::rename_earlier_fence(work, key);
  for (const std::string& name : detail::token_names(key)) {
    detail::exec_params(work, detail::reset_fence_statement, detail::database_key(name));
  }
}
/// Deleted, because two literals in braces are no key.
void reset_fence(pqxx::transaction_base&, detail::TwoLiterals) = delete;

}  // namespace memcachedlock
