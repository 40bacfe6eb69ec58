// Which exceptions and results of a store mean a conflict.
//
// Each template argument of with_zlock() has a ConflictMatcher, whose watch() calls a function and
// detects that kind of conflict. detect_conflict() nests these calls, one per argument.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <functional>
#include <string>
#include <type_traits>
#include <utility>

#include "memcachedlock/any_of.hpp"
#include "memcachedlock/conflict_if.hpp"
#include "memcachedlock/detail/thread_end.hpp"

namespace memcachedlock::detail {

template <class Wanted, auto predicate>
struct ExceptionMatcher {
  static bool is() {
    try {
      throw;
    } catch (const Wanted& error) {
      return static_cast<bool>(std::invoke(predicate, error));
    } catch (...) {
      return false;
    }
  }
  template <class Call, class Notice>
  static auto watch(const Call& call, const Notice& notice) -> std::invoke_result_t<const Call&> {
    try {
      return call();
    } catch (const Wanted& error) {
      if (std::invoke(predicate, error)) notice();
      throw;
    }
  }
};

struct AnyError {
  bool operator()(const auto& /*error*/) const noexcept { return true; }
};

/// `First` is the exception type that the library throws when it has to report a conflict itself,
/// or void if the matcher has no such type.
template <class Wanted>
struct ConflictMatcher : ExceptionMatcher<Wanted, AnyError{}> {
  using First = Wanted;
};
template <class Wanted, auto predicate>
struct ConflictMatcher<ConflictIf<Wanted, predicate>> : ExceptionMatcher<Wanted, predicate> {
  using First = void;
};
template <auto predicate>
struct ConflictMatcher<ConflictResult<predicate>> {
  static bool is() { return false; }
  template <class Call, class Notice, class Result = std::invoke_result_t<const Call&>>
  static Result watch(const Call& call, const Notice& notice) {
    using ConstResultRef = std::add_lvalue_reference_t<const std::remove_reference_t<Result>>;
    constexpr bool fits = std::is_invocable_v<decltype(predicate), ConstResultRef>;
    static_assert(
        fits, "memcachedlock: the predicate of a ConflictResult must take the function's result");
    if constexpr (fits) {
      Result result = call();
      if (std::invoke(predicate, std::as_const(result))) notice();
      return static_cast<Result&&>(result);
    }
  }
  using First = void;
};
template <class Wanted, class... Others>
struct ConflictMatcher<AnyOf<Wanted, Others...>> {
  static bool is() {
    return ConflictMatcher<Wanted>::is() || (ConflictMatcher<Others>::is() || ...);
  }
  template <class Call, class Notice>
  static auto watch(const Call& call, const Notice& notice) -> std::invoke_result_t<const Call&> {
    return ConflictMatcher<AnyOf<Others...>>::watch(
        [&]() -> decltype(auto) { return ConflictMatcher<Wanted>::watch(call, notice); }, notice);
  }
  using First = typename ConflictMatcher<Wanted>::First;
};

template <class Conflict>
constexpr bool has_conflict_result = false;
template <auto predicate>
inline constexpr bool has_conflict_result<ConflictResult<predicate>> = true;
template <class... Conflicts>
inline constexpr bool has_conflict_result<AnyOf<Conflicts...>> = (has_conflict_result<Conflicts> ||
                                                                  ...);

/// Returns whether the exception being handled matches one of `Wanted`.
template <class... Wanted>
bool current_exception_matches() {
  return !is_thread_exiting() && (ConflictMatcher<Wanted>::is() || ...);
}

/// Returns `call()`. If the call throws or returns one of `Conflicts`, calls `on_conflict()` once.
/// The exception or result then propagates to the caller, unless `on_conflict()` throws.
///
/// Use this instead of a `catch (...)` around application code. is_thread_exiting() explains why.
template <class... Conflicts, class Call, class OnConflict>
auto detect_conflict(const Call& call, const OnConflict& on_conflict)
    -> std::invoke_result_t<const Call&> {
  bool is_noticed = false;  // an exception may match several of the types
  return ConflictMatcher<AnyOf<Conflicts...>>::watch(call, [&] {
    if (!std::exchange(is_noticed, true)) on_conflict();
  });
}

/// Thrown by an `on_conflict` callback to make the loop around detect_conflict() try again.
struct Retry {};

/// Whether throw_conflict() can construct this exception. It cannot if the type is abstract, or if
/// only the store's client library has access to its constructors.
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
    throw Conflict(what, std::string());  // libpqxx 7 errors also take the SQL statement
  } else {
    throw Conflict();
  }
}

}  // namespace memcachedlock::detail
