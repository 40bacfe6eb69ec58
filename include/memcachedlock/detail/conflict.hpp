// Which exceptions of a store mean a conflict.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <string>
#include <type_traits>
#include <utility>

#include "memcachedlock/any_of.hpp"
#include "memcachedlock/detail/thread_end.hpp"

namespace memcachedlock::detail {

template <class Wanted>
struct Handling {
  static bool is() {
    try {
      throw;
    } catch (const Wanted&) {
      return true;
    } catch (...) {
      return false;
    }
  }
  template <class Call, class Notice>
  static auto watch(const Call& call, const Notice& notice) -> std::invoke_result_t<const Call&> {
    try {
      return call();
    } catch (const Wanted&) {
      notice();
      throw;
    }
  }
  using First = Wanted;
};
template <class Wanted, class... Others>
struct Handling<AnyOf<Wanted, Others...>> {
  static bool is() { return Handling<Wanted>::is() || (Handling<Others>::is() || ...); }
  template <class Call, class Notice>
  static auto watch(const Call& call, const Notice& notice) -> std::invoke_result_t<const Call&> {
    return Handling<AnyOf<Others...>>::watch(
        [&]() -> decltype(auto) { return Handling<Wanted>::watch(call, notice); }, notice);
  }
  using First = typename Handling<Wanted>::First;
};

/// Whether the exception being handled is one of these.
template <class... Wanted>
bool handling_any_of() {
  return !thread_ends() && (Handling<Wanted>::is() || ...);
}

/// Returns `call()`. If that throws one of `Conflicts`, calls `on_conflict()` once, and the
/// exception goes on unless that throws another one.
///
/// Use it in place of a `catch (...)` around code of the program: see thread_ends().
template <class... Conflicts, class Call, class OnConflict>
auto watch_for(const Call& call, const OnConflict& on_conflict)
    -> std::invoke_result_t<const Call&> {
  bool is_noticed = false;  // an exception may be of several of the types
  return Handling<AnyOf<Conflicts...>>::watch(call, [&] {
    if (!std::exchange(is_noticed, true)) on_conflict();
  });
}

/// What an `on_conflict` throws to the loop around watch_for(), if another attempt shall follow.
struct Retry {};

/// Whether throw_conflict() can make this exception. It can't if the type is an interface, or if
/// only the store's client library can call its constructors.
template <class Conflict>
concept Throwable = std::is_constructible_v<Conflict, const std::string&> ||
    std::is_constructible_v<Conflict, const char*> ||
    std::is_constructible_v<Conflict, const std::string&, const std::string&> ||
    std::is_default_constructible_v<Conflict>;

template <Throwable Conflict>
[[noreturn]] void throw_conflict(const std::string& what) {
  if constexpr (std::is_constructible_v<Conflict, const std::string&>) {
    throw Conflict(what);
  } else if constexpr (std::is_constructible_v<Conflict, const char*>) {
    throw Conflict(what.c_str());
  } else if constexpr (std::is_constructible_v<Conflict, const std::string&, const std::string&>) {
    throw Conflict(what, std::string());  // an error of libpqxx 7, with its statement
  } else {
    throw Conflict();
  }
}

}  // namespace memcachedlock::detail
