// PostgreSQL (libpqxx 6.4 or later, or 7): conflicts, transactions that keep locks, and a fence.
// Only programs that include this header need libpqxx.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <algorithm>
#include <cstddef>
#include <pqxx/pqxx>
#include <string>
#include <string_view>

#include "memcachedlock/detail/stores/fence_table.hpp"
#include "memcachedlock/detail/stores/postgres.hpp"
#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/fence_options.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/lease.hpp"
#include "memcachedlock/transaction.hpp"
#include "memcachedlock/zlock.hpp"

namespace memcachedlock {

namespace detail {

/// Runs the statements of a FenceTable.
struct PostgresRows {
  pqxx::transaction_base* work;

  /// The name of a row is sent as hex digits, because the connection's encoding may not have all
  /// its characters.
  static constexpr const char* row_parameter =
      "convert_from(decode($1, 'hex'), getdatabaseencoding())";

  [[nodiscard]] bool can_name_row(const std::string& key) const {
    constexpr std::size_t longest_in_index = 2'692;
    if (key.size() > longest_in_index) return false;
    return std::all_of(key.begin(), key.end(), [](unsigned char c) { return c < 0x80; }) ||
           work->exec("SELECT getdatabaseencoding() = 'UTF8'")[0][0].as<bool>();
  }

  template <class... Texts>
  bool change(const std::string& sql, const std::string& row, const Texts&... texts) const {
    constexpr std::string_view digits = "0123456789abcdef";
    std::string hex;
    for (const char c : row) {
      const auto byte = static_cast<unsigned char>(c);
      hex += digits[byte >> 4U];
      hex += digits[byte & 15U];
    }
    return detail::exec_params(*work, sql, hex, texts...).affected_rows() > 0;
  }
};

}  // namespace detail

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
/// It is no exception itself, so catch the two types that it names.
///
/// A connection failure during the commit is not a conflict and is never retried, because the
/// transaction may have been committed. libpqxx usually reports it as pqxx::in_doubt_error. With
/// libpq 13, commit() can also throw pqxx::broken_connection or a pqxx::sql_error without a
/// SQLSTATE, so treat those as in doubt too.
using PostgresConflict = AnyOf<pqxx::serialization_failure, pqxx::deadlock_detected>;

/// A SERIALIZABLE transaction that keeps locks until it has ended.
///
/// It is made with a pqxx::connection, which no other transaction can use meanwhile. Acquire the
/// locks before its first statement, because that statement takes the snapshot that the transaction
/// reads.
using PostgresTransaction =
    LockedTransaction<pqxx::transaction<pqxx::serializable>, PostgresConflict>;

/// The statement that creates the table of fence(), unless the `search_path` has one: see
/// create_fence_table().
inline constexpr const char* postgres_fence_table =
    // The lock is for processes that run this at the same time. Reading pg_class also refreshes the
    // caches of the session, so that to_regclass() finds a table that was created during the wait.
    "DO $$DECLARE other name; BEGIN"
    " PERFORM pg_advisory_xact_lock(hashtextextended('memcachedlock_fence', 0));"
    " SELECT nspname INTO other FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace"
    " WHERE relname = 'memcachedlock_fence';"
    " IF to_regclass('memcachedlock_fence') IS NOT NULL THEN RETURN; END IF;"
    " CREATE TABLE IF NOT EXISTS memcachedlock_fence"
    " (key text PRIMARY KEY, token text COLLATE \"C\" NOT NULL);"
    " IF other IS NOT NULL THEN RAISE WARNING 'memcachedlock: schema % has a fence table too;"
    " writers of the same data must use one table: see FenceOptions::schema', other; END IF; END$$";

/// Refuses a late writer: throws LeaseLost if a later holder of `key` has already called fence().
///
/// Prefer the overload that takes the lease, because this one can't tell scopes or prefixes apart.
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
/// UPDATE pages SET text = $1, token = CASE WHEN token < $2 THEN $2 ELSE token END
///   WHERE id = $3 AND (token <= $2 OR $2 = '0000000000000000-0000000000000000')
/// @endcode
/// @throws LeaseLost if the writer is late. Abort the transaction and begin again.
inline void fence(pqxx::transaction_base& work, const std::string& key, const FencingToken& token,
                  const FenceOptions& options) {
  detail::FenceTable(detail::PostgresRows{&work}, options).fence(key, token);
}
/// Refuses a late writer by a token, with the default options.
inline void fence(pqxx::transaction_base& work, const std::string& key, const FencingToken& token) {
  fence(work, key, token, {});
}
/// Deleted, because two literals in braces are no key.
void fence(pqxx::transaction_base&, detail::TwoLiterals, const FencingToken&,
           const FenceOptions& = {}) = delete;

/// Refuses a late writer by all fencing tokens of a lease, of whatever kind of lock.
///
/// Unlike a token, a lease names its scope and prefix. So holders of the same key in another scope
/// don't refuse this writer, if they give their leases too. They still write one common row, beside
/// a row for each lock, so their transactions may wait for each other or conflict.
inline void fence(pqxx::transaction_base& work, const Lease& lease, const FenceOptions& options) {
  detail::FenceTable(detail::PostgresRows{&work}, options).fence(lease);
}
/// Refuses a late writer by a lease, with the default options.
inline void fence(pqxx::transaction_base& work, const Lease& lease) {
  fence(work, lease, FenceOptions{});
}

/// Refuses a late writer of some of the keys of a LockSet. `lease` is that of the set.
template <class Keys>
void fence(pqxx::transaction_base& work, const Keys& keys, const Lease& lease,
           const FenceOptions& options = {}) {
  detail::FenceTable(detail::PostgresRows{&work}, options).fence_some(keys, lease);
}

namespace detail {

inline void create_fence_table_in(StoreTag, pqxx::transaction_base& work,
                                  const FenceOptions& options) {
  const std::string table = fence_table_name(options);
  if (!exec_params(work, "SELECT to_regclass($1)", table)[0][0].is_null()) return;
  if (options.schema.empty()) {
    work.exec(postgres_fence_table);
    return;
  }
  work.exec(
      "SELECT pg_advisory_xact_lock(hashtextextended('memcachedlock_fence', 0));"
      " CREATE TABLE IF NOT EXISTS " +
      table + " (key text PRIMARY KEY, token text COLLATE \"C\" NOT NULL)");
}

inline void reset_fence_in(StoreTag, pqxx::transaction_base& work, const std::string& key,
                           const FenceOptions& options) {
  FenceTable(PostgresRows{&work}, options).reset(key);
}

}  // namespace detail
}  // namespace memcachedlock
