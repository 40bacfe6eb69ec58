// Recognizes a conflict that a function returns as the error of a std::expected.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <expected>
#include <functional>
#include <type_traits>
#include <utility>

#include "memcachedlock/any_of.hpp"
#include "memcachedlock/conflict_if.hpp"
#include "memcachedlock/detail/calls/conflict.hpp"

namespace memcachedlock::detail {

/// Whether `catch (const Caught&)` would catch an `E`.
template <class E, class Caught>
concept CaughtAs =
    std::is_convertible_v<const E*, const std::remove_reference_t<Caught>*> ||
    (std::is_pointer_v<E> && std::is_pointer_v<Caught> && std::is_convertible_v<E, Caught>);

/// Matches errors of type `E` against `Conflict`. `is_possible` is false if none of them can match.
template <class E, class Conflict>
struct ErrorMatcher : ErrorMatcher<E, ConflictIf<Conflict, MatchAnyError{}>> {};
template <class E, class Caught, auto predicate>
struct ErrorMatcher<E, ConflictIf<Caught, predicate>> {
  static constexpr bool is_possible = CaughtAs<E, Caught>;
  static bool matches([[maybe_unused]] const E& error) {
    if constexpr (is_possible)
      return static_cast<bool>(std::invoke(predicate, static_cast<const Caught&>(error)));
    return false;
  }
};
template <class E, class... Conflicts>
struct ErrorMatcher<E, AnyOf<Conflicts...>> {
  static constexpr bool is_possible = (ErrorMatcher<E, Conflicts>::is_possible || ...);
  static bool matches(const E& error) {
    return (ErrorMatcher<E, Conflicts>::matches(error) || ...);
  }
};

template <class Matcher>
struct HasMatchingError {
  bool operator()(const auto& result) const {
    return !result.has_value() && Matcher::matches(result.error());
  }
};

/// Deduces the error type of a std::expected, or of a class that derives from one.
template <class Conflicts, class T, class E>
ErrorMatcher<E, Conflicts> matcher_for(const std::expected<T, E>& result);
template <class Result, class Conflicts>
using MatcherFor = decltype(detail::matcher_for<Conflicts>(std::declval<Result>()));

/// Adds a ConflictResult to `Conflicts` if a `Result` can contain one of them as its error.
template <class Result, class Conflicts>
struct WithReturnedConflicts : std::type_identity<Conflicts> {};
template <class Result, class Conflicts>
  requires MatcherFor<Result, Conflicts>::is_possible
struct WithReturnedConflicts<Result, Conflicts>
    : std::type_identity<
          AnyOf<Conflicts, ConflictResult<HasMatchingError<MatcherFor<Result, Conflicts>>{}>>> {};

/// The conflicts that a ZLock detects in a function that returns `Result`. A transaction must not
/// use this list, because it has committed by the time that the result is examined.
template <class Result, class... ConflictErrors>
using ZLockConflicts = WithReturnedConflicts<Result, AnyOf<ConflictErrors...>>::type;

}  // namespace memcachedlock::detail
