// The table of fence(), for all databases.
//
// Tokens can only be compared within one lock, and one key may name a lock in each scope and under
// each prefix. A writer that gives its lease names its lock. A writer that gives only a token does
// not, and neither do earlier versions of the library. So the table has two kinds of rows:
//
// - The row of a key has the highest token of all its locks. Writers without a lease compare theirs
//   with it, so each later holder refuses them.
// - The row of a lock has the highest token that came with a lease of that lock.
//
// A writer with a lease is late if the row of its lock has a higher token. It may also be late if a
// higher token came without a lease. So it leaves the row of the key as `BELOW+FLOOR`. FLOOR is the
// highest token that came without a lease, if any. BELOW is the highest token less one, so that the
// text sorts just before that token, and compares as the token itself would.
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

/// The name of the table, as SQL.
inline std::string fence_table_name(const FenceOptions& options) {
  if (options.schema.empty()) return "memcachedlock_fence";
  std::string quoted = "\"";
  for (const char c : options.schema) {
    if (c == '\0') throw InvalidOption("FenceOptions::schema must not contain a NUL byte");
    quoted.append(c == '"' ? 2 : 1, c);
  }
  return quoted + "\".memcachedlock_fence";
}

/// Checks and stores tokens by upserts alone. A search would take a predicate lock in a
/// SERIALIZABLE transaction, and conflict with the holders of other keys.
///
/// `Database` has:
/// - `change(sql, row, texts...)`, which runs a statement, and returns whether it changed a row;
/// - `row_parameter`, the SQL for the argument `row`; the `texts` are `$2` and following;
/// - `can_name_row(key)`, whether the table can have a row whose name is this UTF-8 text.
template <class Database>
class FenceTable {
 public:
  FenceTable(Database database, const FenceOptions& options)
      : database_(database), table_(fence_table_name(options)) {}

  /// `lease` is null if the writer has given only the token.
  void fence(const std::string& key, const FencingToken& token,
             const Lease* lease = nullptr) const {
    if (!token) return;
    if (token == FencingToken::refused()) refuse_other_thread(key);
    for (const std::string& row : rows_of_key(key)) {
      const bool is_raised = lease != nullptr ? raise_above_floor(row, token) : raise(row, token);
      if (!is_raised) refuse(key, token, if_another_lock);
    }
    if (lease != nullptr && !raise(row_of_lock(key, lease->key_space()), token))
      refuse(key, token, "");
  }

  void fence(const Lease& lease) const {
    for (const auto& [key, token] : lease.fencing_tokens()) fence(key, token, &lease);
  }

  template <class Keys>
  void fence_some(const Keys& keys, const Lease& lease) const {
    std::set<std::string> sorted;  // transactions that write rows in one order can't deadlock
    for (const auto& key : keys) sorted.emplace(std::string_view(key));
    for (const std::string& key : sorted) fence(key, lease.fencing_token(key), &lease);
  }

  void reset(const std::string& key) const {
    const std::string remove = "DELETE FROM " + table_ + " WHERE ";
    const std::string row_sql = Database::row_parameter;
    const std::string by_name = remove + "key = " + row_sql;
    const std::string by_start = remove + "substr(key, 1, length(" + row_sql + ")) = " + row_sql;
    for (const std::string& name : token_names(key)) {
      for (const std::string& row : rows_of_key(name)) database_.change(by_name, row);
      database_.change(by_start, row_of_lock(name, {}));
    }
  }

 private:
  static constexpr const char* lock_prefix = "\\lock:";  // in no database_key()
  static constexpr const char* if_another_lock =
      ". If the key is also locked in another scope or under another prefix, use fence(work, "
      "lease) in all applications, and then call reset_fence() once";

  /// Stores the token, unless the row has a higher one.
  [[nodiscard]] bool raise(const std::string& row, const FencingToken& token) const {
    return database_.change(upsert("excluded.token WHERE kept.token <= excluded.token"), row,
                            token.to_string());
  }

  /// Raises BELOW in the row of a key, unless its FLOOR is higher than the token. A plain token in
  /// the row, which has 33 characters, becomes the FLOOR.
  [[nodiscard]] bool raise_above_floor(const std::string& row, const FencingToken& token) const {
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

  /// The row of a key is named by database_key(). The first versions name it by the key itself, so
  /// that row is checked too, unless another key or a lock may have that name today.
  [[nodiscard]] std::vector<std::string> rows_of_key(const std::string& key) const {
    std::vector<std::string> rows{database_key(key)};
    if (rows.front() == key || !is_utf8(key) || key.find('\0') != std::string::npos) return rows;
    const bool is_printable =
        std::all_of(key.begin(), key.end(), [](char c) { return c >= ' ' && c <= '~'; });
    const bool may_be_anothers =
        is_printable && (key.find("\\x") != std::string::npos || key.starts_with(lock_prefix));
    if (!may_be_anothers && database_.can_name_row(key)) rows.push_back(key);
    return rows;
  }

  static std::string row_of_lock(const std::string& key, const std::string& key_space) {
    return lock_prefix + database_key(key) + "\\in:" + escape_to_ascii(key_space);
  }

  [[noreturn]] static void refuse(const std::string& key, const FencingToken& token,
                                  const char* advice) {
    const Key name({}, {}, key_of_token(key));
    throw LeaseLost("a later holder of \"" + name.text() +
                        "\" has already written, so the write with fencing token " +
                        token.to_string() + " is rejected; roll back the transaction and retry" +
                        advice,
                    name.text());
  }

  [[noreturn]] static void refuse_other_thread(const std::string& key) {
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
