// The table in which fence() keeps its tokens: FenceOptions, create_fence_table(), reset_fence().
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <string>

#include "memcachedlock/detail/like_function.hpp"
#include "memcachedlock/detail/two_literals.hpp"

/// @cond
struct sqlite3;
namespace pqxx {
class transaction_base;
}  // namespace pqxx
/// @endcond

namespace memcachedlock {

struct FenceOptions;

namespace detail {
/// Lets argument-dependent lookup find the functions that the header of a database declares later.
struct StoreTag {};

template <class Store>
concept FenceStore = requires(Store& store, const FenceOptions& options) {
  create_fence_table_in(StoreTag(), store, options);
};
}  // namespace detail

/// Options of fence(), create_fence_table() and reset_fence(). All writers of a key must use the
/// same table.
struct FenceOptions {
  /// The schema of the table `memcachedlock_fence`; in SQLite, the name of an attached database.
  ///
  /// Give the name without quotation marks. Its case counts in PostgreSQL. If it is empty, the
  /// table is the first one of that name that the connection finds.
  std::string schema{};

  /// @cond
  // Argument-dependent lookup finds these functions, but not the objects of the same names.
  // They name the stores, because a deduced parameter would beat a program's own overloads.
  template <class Tag = detail::StoreTag>
  friend void create_fence_table(sqlite3* store, const FenceOptions& options) {
    create_fence_table_in(Tag(), store, options);
  }
  template <class Tag = detail::StoreTag>
  friend void create_fence_table(pqxx::transaction_base& store, const FenceOptions& options) {
    create_fence_table_in(Tag(), store, options);
  }
  template <class Tag = detail::StoreTag>
  friend void reset_fence(sqlite3* store, const std::string& key, const FenceOptions& options) {
    reset_fence_in(Tag(), store, key, options);
  }
  template <class Tag = detail::StoreTag>
  friend void reset_fence(pqxx::transaction_base& store, const std::string& key,
                          const FenceOptions& options) {
    reset_fence_in(Tag(), store, key, options);
  }
  /// @endcond
};

namespace detail {
struct CreateFenceTable {
  void operator()(FenceStore auto&& store, const FenceOptions& options = {}) const {
    create_fence_table_in(StoreTag(), store, options);
  }
};

struct ResetFence {
  void operator()(FenceStore auto&& store, const std::string& key,
                  const FenceOptions& options = {}) const {
    reset_fence_in(StoreTag(), store, key, options);
  }
  void operator()(FenceStore auto&&, TwoLiterals, const FenceOptions& = {}) const = delete;
};
}  // namespace detail

/// Function objects, which can be passed as callables with or without their last argument.
inline namespace function_objects {  // keeps them apart from the friends of FenceOptions

/// `create_fence_table(store, options = {})` creates the table of fence(), unless the connection
/// finds one.
///
/// `store` is a `pqxx::transaction_base&` (postgres.hpp) or a `sqlite3*` (sqlite.hpp). Several
/// processes may call it at the same time. The table is `memcachedlock_fence`. It shows unprintable
/// bytes of a key as `\xHH`, and a long key as its digest.
///
/// In PostgreSQL without FenceOptions::schema, a new table is in the first schema of the
/// `search_path`, which may be the role's own. PostgreSQL sends a warning then if another schema
/// has such a table. If the table exists, the call needs no privilege to create it.
///
/// In SQLite, no transaction may be open. If the database file is locked, the call waits for up to
/// 10 s, and then throws SqliteConflict.
inline constexpr detail::LikeFunction<detail::CreateFenceTable> create_fence_table{};

/// `reset_fence(store, key, options = {})` forgets the fencing tokens of `key` in all scopes, so
/// that fence() accepts lower ones again.
///
/// This is needed if all memcached servers were replaced at once, because tokens begin anew then.
/// It is also needed once if the key was fenced by tokens of several scopes. Call it when no
/// earlier holder can still be at work, because its writes are not refused afterwards. It reads the
/// whole table.
inline constexpr detail::LikeFunction<detail::ResetFence> reset_fence{};

}  // namespace function_objects

}  // namespace memcachedlock
