// The checks of the files api.cpp, which are only compiled.
//
// Each file has what its release added to the public headers, so a release is covered by its own
// file and the earlier ones. The fields of a struct are listed by the last release that added one.
// WITH_SQLITE or WITH_POSTGRES adds one database, because two would overload each other's
// functions. WITH_OTHERS adds Asio and Prometheus.
#pragma once

#include <chrono>
#include <concepts>
#include <cstddef>
#include <functional>
#include <memcachedlock/memcachedlock.hpp>
#include <mutex>
#include <type_traits>
#include <utility>

#if defined(WITH_SQLITE)
#include <memcachedlock/sqlite.hpp>
#define WITH_STORE
using Store = sqlite3*;
#elif defined(WITH_POSTGRES)
#include <memcachedlock/postgres.hpp>
#include <memcachedlock/postgres_lock.hpp>
#define WITH_STORE
using Store = pqxx::transaction_base&;
#endif
#ifdef WITH_OTHERS
#include <boost/asio/detached.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/use_awaitable.hpp>
#include <memcachedlock/asio.hpp>
#include <memcachedlock/prometheus.hpp>
#endif

#pragma GCC diagnostic ignored "-Winvalid-offsetof"

/// Stands for any object of a type.
template <class T>
T& some();
/// Takes the results of calls.
void use(const auto&... /*results*/) {}

namespace api {

using namespace memcachedlock;
using namespace std::chrono;
using std::optional, std::stop_token, std::string, std::string_view, std::uint64_t, std::vector;

struct Conflict {};
struct Work {
  explicit Work(int connection);
  void commit();
  void abort();
};
using SomeZLock = ZLock<Conflict>;
using SomeTransaction = LockedTransaction<Work, Conflict>;
string key_of(int page);
int edit(int page);

/// Takes a callable as std::async does, which fails for an overloaded name.
auto pass(auto callable) { return callable; }

template <class... Args>
void call_like(void (* /*signature*/)(Args...), const auto& callable) {
  (void)callable(static_cast<Args>(some<Args>())...);
}

template <class T>
struct Field {
  std::size_t offset;
  /// Initializes a field of this type, and of no other.
  template <std::same_as<T> Same>
  operator Same() const;
};

/// Offsets reveal swapped fields of one type. Initialization reveals a new field in the padding.
template <class Struct, class... T>
constexpr bool begins_with(Field<T>... fields) {
  std::size_t end = 0;
  const auto is_next = [&](std::size_t offset, std::size_t size, std::size_t alignment) {
    return offset - std::exchange(end, offset + size) < alignment;
  };
  return (is_next(fields.offset, sizeof(T), alignof(T)) && ...) && requires { Struct{fields...}; };
}

constexpr bool count_from_zero(auto... enumerators) {
  int next = 0;
  return ((static_cast<int>(enumerators) == next++) && ...);
}

}  // namespace api

// NOLINTBEGIN(bugprone-macro-parentheses): the arguments are types and names
#define CALL(function, parameters)                    \
  call_like(static_cast<void(*) parameters>(nullptr), \
            [](auto&&... args) -> decltype(auto) { return function(decltype(args)(args)...); })

/// Calls a function, and stores it in a pointer. Qualifiers and result follow the parameters.
#define OVERLOAD(name, parameters, ...) \
  CALL(api::name, parameters);          \
  use(static_cast<auto(*) parameters __VA_ARGS__>(&api::name))
/// Like OVERLOAD, and also passes the function as a callable.
#define FUNCTION(name, parameters, ...)    \
  OVERLOAD(name, parameters, __VA_ARGS__); \
  CALL(pass(api::name), parameters);       \
  CALL(pass(&api::name), parameters)
/// Like OVERLOAD, for a member function.
#define MEMBER_OVERLOAD(Class, name, parameters, ...) \
  CALL(some<Class>().name, parameters);               \
  use(static_cast<auto(Class::*) parameters __VA_ARGS__>(&Class::name))
/// Like FUNCTION, for a member function.
#define MEMBER(Class, name, parameters, ...)             \
  MEMBER_OVERLOAD(Class, name, parameters, __VA_ARGS__); \
  pass(&Class::name)

/// Asserts that an aggregate begins with these fields. More may follow.
#define FIELDS(Aggregate, ...)                                                \
  {                                                                           \
    using Struct = Aggregate;                                                 \
    static_assert(begins_with<Struct>(__VA_ARGS__), "fields of " #Aggregate); \
  }
#define FIELD(Type, name) (Field<Type>{offsetof(Struct, name)})
/// Asserts that these enumerators have the values 0, 1, 2 and so on. More may follow.
#define ENUMERATORS(Enum, ...)                                       \
  {                                                                  \
    using enum Enum;                                                 \
    static_assert(count_from_zero(__VA_ARGS__), "values of " #Enum); \
  }
// NOLINTEND(bugprone-macro-parentheses)
