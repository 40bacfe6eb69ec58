// The table in which fence() stores fencing tokens, for all supported databases.
//
// Tokens are comparable only within one lock, and the same key names a different lock in each scope
// and under each prefix. A writer that passes its lease identifies its lock. A writer that passes
// only a token does not, and neither do earlier versions of the library. The table therefore has
// two kinds of rows:
//
// - A key row has the highest token of all locks with that key. Writers without a lease compare
//   their token with it, so they are rejected once any later holder has written.
// - A lock row has the highest token that was passed with a lease of that lock.
//
// A writer with a lease is rejected if its lock row has a higher token. It is also rejected if a
// writer without a lease has passed a higher token, because that token may be from the same lock.
// To remember such tokens, a writer with a lease stores the key row as the string `BELOW+FLOOR`.
// FLOOR is the highest token that was passed without a lease, if any. BELOW is the highest token
// minus one, so the string sorts just before the highest token, and writers without a lease get the
// same result as if they compared with that token.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <algorithm>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "memcachedlock/detail/fence.hpp"
#include "memcachedlock/detail/stores/plain_text.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/fence_options.hpp"
#include "memcachedlock/fencing_token.hpp"
#include "memcachedlock/key.hpp"
#include "memcachedlock/lease.hpp"

namespace memcachedlock::detail {

/// Returns the name of the table as an SQL identifier, with the schema quoted.
inline std::string fence_table_name(const FenceOptions& options) {
  if (options.schema.empty()) return "memcachedlock_fence";
  std::string quoted = "\"";
  for (const char c : options.schema) {
    if (c == '\0') throw InvalidOption("FenceOptions::schema must not contain a NUL byte");
    quoted.append(c == '"' ? 2 : 1, c);
  }
  return quoted + "\".memcachedlock_fence";
}

/// Checks and stores tokens with upserts only. A SELECT would take a predicate lock in a
/// SERIALIZABLE transaction, and so conflict with the holders of other keys.
///
/// `Database` must provide:
/// - `change(sql, row, texts...)`, which runs a statement, and returns whether it changed a row;
/// - `row_parameter`, the SQL placeholder for `row` (the `texts` are `$2`, `$3` and so on);
/// - `can_name_row(key)`, which returns whether this UTF-8 string can be used as a row name.
template <class Database>
class FenceTable {
 public:
  FenceTable(Database database, const FenceOptions& options)
      : database_(database), table_(fence_table_name(options)) {}

  /// `lease` is null if the writer passed only a token.
  void fence(const std::string& key, const FencingToken& token,
             const Lease* lease = nullptr) const {
    if (!token) return;
    if (token == FencingToken::refused()) throw_held_by_other_thread(key);
    for (const std::string& row : rows_of_key(key)) {
      const bool is_stored =
          lease != nullptr ? store_unless_below_floor(row, token) : store_unless_stale(row, token);
      if (!is_stored) throw_stale_token(key, token, other_lock_advice);
    }
    if (lease != nullptr && !store_unless_stale(row_of_lock(key, lease->key_space()), token))
      throw_stale_token(key, token, "");
  }

  void fence(const Lease& lease) const {
    for (const auto& [key, token] : lease.fencing_tokens()) fence(key, token, &lease);
  }

  template <class Keys>
  void fence_some(const Keys& keys, const Lease& lease) const {
    // Write the rows in sorted order, so that concurrent transactions cannot deadlock.
    std::set<std::string> sorted;
    for (const auto& key : keys) sorted.emplace(std::string_view(key));
    for (const std::string& key : sorted) fence(key, lease.fencing_token(key), &lease);
  }

  void reset(const std::string& key) const {
    const std::string remove = "DELETE FROM " + table_ + " WHERE ";
    const std::string row_sql = Database::row_parameter;
    const std::string by_name = remove + "key = " + row_sql;
    const std::string by_prefix = remove + "substr(key, 1, length(" + row_sql + ")) = " + row_sql;
    for (const std::string& name : token_names(key)) {
      for (const std::string& row : rows_of_key(name)) database_.change(by_name, row);
      database_.change(by_prefix, row_of_lock(name, {}));
    }
  }

 private:
  // Starts the name of a row that tracks one lock instead of one key. database_key() escapes
  // backslashes, so no key's row name can start with this prefix.
  static constexpr const char* lock_row_prefix = "\\lock:";
  static constexpr const char* other_lock_advice =
      ". If the key is also locked in another scope or under another prefix, use fence(work, "
      "lease) in all applications, and then call reset_fence() once";

  /// Stores the token and returns true, unless the row has a higher one.
  [[nodiscard]] bool store_unless_stale(const std::string& row, const FencingToken& token) const {
    return database_.change(upsert("excluded.token WHERE kept.token <= excluded.token"), row,
                            token.to_string());
  }

  /// Updates a key row for a writer that passed its lease. The row has the form `BELOW+FLOOR`: the
  /// highest token minus one, then the highest token that was passed without a lease. Returns false
  /// if FLOOR is higher than `token`. If the row holds a plain token (33 characters), that token
  /// becomes FLOOR.
  [[nodiscard]] bool store_unless_below_floor(const std::string& row,
                                              const FencingToken& token) const {
    const std::string floor =
        "substr(kept.token, CASE WHEN length(kept.token) > 33 THEN 35 ELSE 1 END)";
    const FencingToken below{token.epoch - (token.sequence == 0 ? 1 : 0), token.sequence - 1};
    return database_.change(upsert("CASE WHEN kept.token > $3 THEN kept.token"
                                   " ELSE excluded.token || " +
                                   floor + " END WHERE " + floor + " <= $3"),
                            row, below.to_string() + "+", token.to_string());
  }

  [[nodiscard]] std::string upsert(const std::string& update) const {
    return "INSERT INTO " + table_ + " AS kept (key, token) VALUES (" + Database::row_parameter +
           ", $2) ON CONFLICT (key) DO UPDATE SET token = " + update;
  }

  /// Returns the names of the key rows to check. The current name is database_key(). Early versions
  /// of the library use the unescaped key, so that row is checked too, unless its name could
  /// collide with the current row name of another key or lock.
  [[nodiscard]] std::vector<std::string> rows_of_key(const std::string& key) const {
    std::vector<std::string> rows{database_key(key)};
    if (rows.front() == key || !is_utf8(key) || key.find('\0') != std::string::npos) return rows;
    const bool is_printable =
        std::all_of(key.begin(), key.end(), [](char c) { return c >= ' ' && c <= '~'; });
    const bool may_collide =
        is_printable && (key.find("\\x") != std::string::npos || key.starts_with(lock_row_prefix));
    if (!may_collide && database_.can_name_row(key)) rows.push_back(key);
    return rows;
  }

  static std::string row_of_lock(const std::string& key, const std::string& key_space) {
    return lock_row_prefix + database_key(key) + "\\in:" + escape_to_ascii(key_space);
  }

  [[noreturn]] static void throw_stale_token(const std::string& key, const FencingToken& token,
                                             const char* advice) {
    const Key name({}, {}, key_of_token(key));
    throw LeaseLost("a later holder of \"" + name.text() +
                        "\" has already written, so the write with fencing token " +
                        token.to_string() + " is rejected; roll back the transaction and retry" +
                        advice,
                    name.text());
  }

  [[noreturn]] static void throw_held_by_other_thread(const std::string& key) {
    const Key name({}, {}, key);
    throw LeaseLost("\"" + name.text() +
                        "\" is held by another thread of the lock object; pass a copy of that "
                        "thread's lease() to the thread that writes",
                    name.text());
  }

  Database database_;
  std::string table_;
};

}  // namespace memcachedlock::detail
