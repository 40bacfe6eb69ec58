// SQLite: conflicts, transactions that keep locks, and a fence. Only programs that include this
// header need SQLite.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <sqlite3.h>

#include <chrono>
#include <memory>
#include <stdexcept>
#include <string>
#include <thread>

#include "memcachedlock/detail/stores/fence_table.hpp"
#include "memcachedlock/detail/two_literals.hpp"
#include "memcachedlock/fence_options.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/lease.hpp"
#include "memcachedlock/transaction.hpp"

namespace memcachedlock {

/// An error that SQLite reports. Its text is that of SQLite.
class SqliteError : public std::runtime_error {
 public:
  /// Makes an error with the extended result code `code`.
  SqliteError(const std::string& what, int code) : std::runtime_error(what), code_(code) {}
  /// Returns the extended result code of SQLite.
  [[nodiscard]] int code() const noexcept { return code_; }

 private:
  int code_;
};

/// A conflict of SQLite: another connection was faster (SQLITE_BUSY in all its forms).
///
/// Use it with with_zlock() for writers of a database file. The transaction must begin again. In
/// WAL mode a conflict also arises if a transaction has read data and wants to write after another
/// one has written.
class SqliteConflict : public SqliteError {
 public:
  using SqliteError::SqliteError;
  /// Makes a conflict that SQLite has not reported itself. Its code is SQLITE_BUSY.
  explicit SqliteConflict(const std::string& what) : SqliteError(what, SQLITE_BUSY) {}
};

/// Throws if the SQLite result code `result` reports an error.
/// @throws SqliteConflict if it is a conflict.
/// @throws SqliteError if it is another error.
inline void check_sqlite(sqlite3* database, int result) {
  if (result == SQLITE_OK || result == SQLITE_ROW || result == SQLITE_DONE) return;
  constexpr int primary = 0xff;
  const int code = sqlite3_extended_errcode(database);
  const std::string what =
      "SQLite: " + std::string(sqlite3_errmsg(database)) + " (" + std::to_string(code) + ")";
  if ((result & primary) == SQLITE_BUSY) throw SqliteConflict(what, code);
  throw SqliteError(what, code);
}

namespace detail {

/// Runs the statements of a FenceTable.
struct SqliteRows {
  sqlite3* database;

  static constexpr const char* row_parameter = "$1";
  static bool can_name_row(const std::string& /*key*/) { return true; }

  template <class... Texts>
  bool change(const std::string& sql, const Texts&... texts) const {
    sqlite3_stmt* made = nullptr;
    check_sqlite(database, sqlite3_prepare_v2(database, sql.c_str(), -1, &made, nullptr));
    const std::unique_ptr<sqlite3_stmt, int (*)(sqlite3_stmt*)> statement(made, sqlite3_finalize);
    int place = 0;
    for (const std::string* text : {&texts...}) {
      check_sqlite(database, sqlite3_bind_text64(made, ++place, text->data(), text->size(),
                                                 SQLITE_STATIC, SQLITE_UTF8));
    }
    // With `PRAGMA count_changes` there is a row, and the changes are only counted after it.
    int result = SQLITE_ROW;
    while (result == SQLITE_ROW) result = sqlite3_step(made);
    check_sqlite(database, result);
    return sqlite3_changes(database) > 0;
  }
};

/// Whether the connection finds the table, in whichever of its attached databases.
inline bool has_table(sqlite3* database, const std::string& table) {
  const std::string read = "SELECT 1 FROM " + table + " LIMIT 0";
  const int result = sqlite3_exec(database, read.c_str(), nullptr, nullptr, nullptr);
  if (result == SQLITE_ERROR) return false;
  check_sqlite(database, result);
  return true;
}

}  // namespace detail

/// When a transaction acquires the write lock of the database file.
enum class SqliteBegin {
  deferred,  ///< At its first write. It conflicts if another one has written since it first read.
  immediate  ///< At its beginning. It can only conflict there.
};

/// A transaction of SQLite, which the destructor aborts unless it was committed.
class SqliteTransaction {
 public:
  /// Begins the transaction.
  /// @throws SqliteConflict if another connection has the write lock (SqliteBegin::immediate).
  /// @throws SqliteError if SQLite reports another error.
  explicit SqliteTransaction(sqlite3* database, SqliteBegin how = SqliteBegin::deferred)
      : database_(database) {
    run(how == SqliteBegin::deferred ? "BEGIN" : "BEGIN IMMEDIATE");
  }
  ~SqliteTransaction() { roll_back(); }
  SqliteTransaction(const SqliteTransaction&) = delete;
  SqliteTransaction& operator=(const SqliteTransaction&) = delete;

  /// Commits the transaction. Has no effect if that was done before.
  ///
  /// If it throws, the transaction is aborted.
  /// @throws SqliteConflict if another connection was faster.
  /// @throws SqliteError if SQLite reports another error.
  void commit() {
    if (is_committed_) return;
    try {
      run("COMMIT");
    } catch (const std::exception&) {
      roll_back();
      throw;
    }
    open_ = false;
    is_committed_ = true;
  }
  /// Aborts the transaction. Has no effect if it has ended. Does not throw.
  void abort() { roll_back(); }

 private:
  void run(const char* sql) {
    check_sqlite(database_, sqlite3_exec(database_, sql, nullptr, nullptr, nullptr));
  }
  void roll_back() noexcept {
    // After some errors SQLite has aborted the transaction itself.
    if (open_ && sqlite3_get_autocommit(database_) == 0) {
      sqlite3_exec(database_, "ROLLBACK", nullptr, nullptr, nullptr);
    }
    open_ = false;
  }
  sqlite3* database_;
  bool open_ = true;
  bool is_committed_ = false;
};

/// A transaction that begins by `BEGIN IMMEDIATE`. Use it with fence(), which writes at once.
class SqliteImmediateTransaction : public SqliteTransaction {
 public:
  /// Begins the transaction.
  /// @throws SqliteConflict if another connection has the write lock.
  /// @throws SqliteError if SQLite reports another error.
  explicit SqliteImmediateTransaction(sqlite3* database)
      : SqliteTransaction(database, SqliteBegin::immediate) {}
};

/// A transaction that keeps locks until it has ended. It is made with a `sqlite3*`.
using LockedSqliteTransaction = LockedTransaction<SqliteTransaction, SqliteConflict>;
/// A LockedSqliteTransaction that begins by `BEGIN IMMEDIATE`.
using LockedSqliteImmediateTransaction =
    LockedTransaction<SqliteImmediateTransaction, SqliteConflict>;

/// The statement that creates the table of fence() in the main database: see create_fence_table().
inline constexpr const char* sqlite_fence_table =
    "CREATE TABLE IF NOT EXISTS memcachedlock_fence (key TEXT PRIMARY KEY, token TEXT NOT NULL)";

/// Refuses a late writer: throws LeaseLost if a later holder of `key` has already called fence().
///
/// Prefer the overload that takes the lease, because this one can't tell scopes or prefixes apart.
///
/// Call it in each transaction that writes under the lock, before the transaction reads. If you
/// read outside this transaction, call it before that read too. Every writer of the key must do so.
/// The call acquires the write lock of the database file. Without a lock the token is {0, 0}, and
/// only the transactions protect the data.
/// @throws LeaseLost if the writer is late. Abort the transaction and begin again.
/// @throws SqliteConflict if another connection has the write lock.
inline void fence(sqlite3* database, const std::string& key, const FencingToken& token,
                  const FenceOptions& options) {
  detail::FenceTable(detail::SqliteRows{database}, options).fence(key, token);
}
/// Refuses a late writer by a token, with the default options.
inline void fence(sqlite3* database, const std::string& key, const FencingToken& token) {
  fence(database, key, token, {});
}
/// Deleted, because two literals in braces are no key.
void fence(sqlite3*, detail::TwoLiterals, const FencingToken&, const FenceOptions& = {}) = delete;

/// Refuses a late writer by all fencing tokens of a lease, of whatever kind of lock.
///
/// Unlike a token, a lease names its scope and prefix. So holders of the same key in another scope
/// don't refuse this writer, if they give their leases too.
inline void fence(sqlite3* database, const Lease& lease, const FenceOptions& options) {
  detail::FenceTable(detail::SqliteRows{database}, options).fence(lease);
}
/// Refuses a late writer by a lease, with the default options.
inline void fence(sqlite3* database, const Lease& lease) { fence(database, lease, FenceOptions{}); }

/// Refuses a late writer of some of the keys of a LockSet. `lease` is that of the set.
template <class Keys>
void fence(sqlite3* database, const Keys& keys, const Lease& lease,
           const FenceOptions& options = {}) {
  detail::FenceTable(detail::SqliteRows{database}, options).fence_some(keys, lease);
}

namespace detail {

inline void create_fence_table_in(StoreTag, sqlite3* database, const FenceOptions& options) {
  const std::string table = fence_table_name(options);
  const std::string create =
      "CREATE TABLE IF NOT EXISTS " + table + " (key TEXT PRIMARY KEY, token TEXT NOT NULL)";
  const auto end = std::chrono::steady_clock::now() + std::chrono::seconds(10);
  for (int attempt = 1;; ++attempt) {
    try {
      if (has_table(database, table)) return;
      SqliteTransaction transaction(database, SqliteBegin::immediate);
      check_sqlite(database, sqlite3_exec(database, create.c_str(), nullptr, nullptr, nullptr));
      transaction.commit();
      return;
    } catch (const SqliteConflict&) {
      if (std::chrono::steady_clock::now() >= end) throw;
    }
    std::this_thread::sleep_for(retry_pause(attempt));
  }
}

inline void reset_fence_in(StoreTag, sqlite3* database, const std::string& key,
                           const FenceOptions& options) {
  FenceTable(SqliteRows{database}, options).reset(key);
}

}  // namespace detail
}  // namespace memcachedlock
