// Recognizes the exceptions and return values with which a data store reports a write conflict.
//
// Each template argument of with_zlock() has a ConflictMatcher, whose call_and_detect() calls a
// function and detects that kind of conflict. detect_conflict() nests these calls, one per
// argument.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <expected>
#include <functional>
#include <string>
#include <type_traits>
#include <utility>

#include "memcachedlock/any_of.hpp"
#include "memcachedlock/conflict_if.hpp"
#include "memcachedlock/detail/thread_end.hpp"

namespace memcachedlock::detail {

template <class ConflictType, auto predicate>
struct ExceptionMatcher {
  using ExceptionToThrow = void;
  /// Whether the `catch` clauses below would catch an `E`.
  template <class E>
  static constexpr bool can_match =
      std::is_convertible_v<const E*, const std::remove_reference_t<ConflictType>*> ||
      (std::is_pointer_v<E> && std::is_pointer_v<ConflictType> &&
       std::is_convertible_v<E, ConflictType>);
  template <class E>
  static bool matches([[maybe_unused]] const E& error) {
    if constexpr (can_match<E>)
      return static_cast<bool>(std::invoke(predicate, static_cast<const ConflictType&>(error)));
    return false;
  }
  static bool matches_current_exception() {
    try {
      throw;
    } catch (const ConflictType& error) {
      return static_cast<bool>(std::invoke(predicate, error));
    } catch (...) {
      return false;
    }
  }
  template <class Call, class OnConflict>
  static auto call_and_detect(const Call& call, const OnConflict& on_conflict)
      -> std::invoke_result_t<const Call&> {
    try {
      return call();
    } catch (const ConflictType& error) {
      if (std::invoke(predicate, error)) on_conflict();
      throw;
    }
  }
};

inline constexpr auto match_any_error = [](const auto& /*error*/) { return true; };

/// Detects one kind of conflict. `ExceptionToThrow` is the type that the library throws when it has
/// to report a conflict itself, or void if the matcher has no such type.
template <class ConflictType>
struct ConflictMatcher : ExceptionMatcher<ConflictType, match_any_error> {
  using ExceptionToThrow = ConflictType;
};
template <class ConflictType, auto predicate>
struct ConflictMatcher<ConflictIf<ConflictType, predicate>>
    : ExceptionMatcher<ConflictType, predicate> {};
/// The base class matches nothing, because a ConflictResult is never thrown or returned.
template <auto predicate>
struct ConflictMatcher<ConflictResult<predicate>>
    : ExceptionMatcher<ConflictResult<predicate>, match_any_error> {
  template <class Call, class OnConflict, class Result = std::invoke_result_t<const Call&>>
  static Result call_and_detect(const Call& call, const OnConflict& on_conflict) {
    using ConstResultRef = std::add_lvalue_reference_t<const std::remove_reference_t<Result>>;
    constexpr bool predicate_takes_result =
        std::is_invocable_v<decltype(predicate), ConstResultRef>;
    static_assert(
        predicate_takes_result,
        "memcachedlock: the predicate of a ConflictResult must take the function's result");
    if constexpr (predicate_takes_result) {
      std::remove_cv_t<Result> result = call();
      if (std::invoke(predicate, std::as_const(result))) on_conflict();
      return static_cast<std::remove_cv_t<Result>&&>(result);
    }
  }
};
template <class ConflictType, class... Others>
struct ConflictMatcher<AnyOf<ConflictType, Others...>> {
  template <class E>
  static constexpr bool can_match = (ConflictMatcher<Others>::template can_match<E> || ... ||
                                     ConflictMatcher<ConflictType>::template can_match<E>);
  static bool matches(const auto& error) {
    return (ConflictMatcher<ConflictType>::matches(error) || ... ||
            ConflictMatcher<Others>::matches(error));
  }
  static bool matches_current_exception() {
    return ConflictMatcher<ConflictType>::matches_current_exception() ||
           (ConflictMatcher<Others>::matches_current_exception() || ...);
  }
  template <class Call, class OnConflict>
  static auto call_and_detect(const Call& call, const OnConflict& on_conflict)
      -> std::invoke_result_t<const Call&> {
    return ConflictMatcher<AnyOf<Others...>>::call_and_detect(
        [&]() -> decltype(auto) {
          return ConflictMatcher<ConflictType>::call_and_detect(call, on_conflict);
        },
        on_conflict);
  }
  using ExceptionToThrow = typename ConflictMatcher<ConflictType>::ExceptionToThrow;
};

template <class Conflicts>
inline constexpr auto has_conflict_as_error = [](const auto& result) {
  return !result.has_value() && ConflictMatcher<Conflicts>::matches(result.error());
};
template <class Conflicts, class T, class E>
  requires(ConflictMatcher<Conflicts>::template can_match<E>)
AnyOf<Conflicts, ConflictResult<has_conflict_as_error<Conflicts>>> add_returned_conflicts(
    const std::expected<T, E>* result);
template <class Conflicts>
Conflicts add_returned_conflicts(const volatile void* result);

/// The conflicts of a function that returns `Result`, including the matching errors of a
/// std::expected.
template <class Result, class... ConflictErrors>
using ConflictsWithResult = decltype(detail::add_returned_conflicts<AnyOf<ConflictErrors...>>(
    std::declval<std::decay_t<Result>*>()));

template <class Conflict>
constexpr bool has_conflict_result = false;
template <auto predicate>
inline constexpr bool has_conflict_result<ConflictResult<predicate>> = true;
template <class... Conflicts>
inline constexpr bool has_conflict_result<AnyOf<Conflicts...>> =
    (has_conflict_result<Conflicts> || ...);

/// Returns whether the exception being handled matches one of `ConflictTypes`.
template <class... ConflictTypes>
bool current_exception_matches() {
  return !is_thread_exiting() &&
         (ConflictMatcher<ConflictTypes>::matches_current_exception() || ...);
}

/// Returns `call()`. If the call throws or returns one of `Conflicts`, calls `on_conflict()` once.
/// The exception or result then propagates to the caller, unless `on_conflict()` throws.
///
/// Use this instead of a `catch (...)` around application code, which would also catch the
/// unwinding of pthread_exit() and can then abort the process (see is_thread_exiting()).
template <class... Conflicts, class Call, class OnConflict>
auto detect_conflict(const Call& call, const OnConflict& on_conflict)
    -> std::invoke_result_t<const Call&> {
  bool is_conflict_reported = false;  // an exception may match several of the types
  return ConflictMatcher<AnyOf<Conflicts...>>::call_and_detect(call, [&] {
    if (!std::exchange(is_conflict_reported, true)) on_conflict();
  });
}

/// Thrown by an `on_conflict` callback to make the loop around detect_conflict() try again.
struct Retry {};

/// Whether throw_conflict() can construct this exception. It cannot if the type is abstract, or if
/// only the store's client library has access to its constructors.
template <class Conflict>
concept ConstructibleConflict =
    std::is_constructible_v<Conflict, const std::string&> ||
    std::is_constructible_v<Conflict, const char*> ||
    std::is_constructible_v<Conflict, const std::string&, const std::string&> ||
    std::is_default_constructible_v<Conflict>;

template <ConstructibleConflict Conflict>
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
