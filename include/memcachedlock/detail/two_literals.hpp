// Prevents two string literals in braces from being mistaken for one string.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <cstddef>

namespace memcachedlock::detail {

/// A second type that `{"a", "b"}` converts to. A string would treat the two literals as an
/// iterator range, which is undefined behavior. Each constructor that takes a string therefore has
/// a deleted overload for this type, which makes such a call ambiguous. `{first, last}` and `{data,
/// size}` with pointers do not convert to it.
///
/// A function gets such an overload only if it is already overloaded, because an overloaded name
/// cannot be passed as a callable.
struct TwoLiterals {
  template <std::size_t first, std::size_t second>
  TwoLiterals(const char (&)[first], const char (&)[second]);  // NOLINT: implicit, from arrays
};

}  // namespace memcachedlock::detail
