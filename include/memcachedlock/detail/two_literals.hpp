// Prevents two string literals in braces from being mistaken for one string.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <cstddef>

namespace memcachedlock::detail {

/// Makes `{"a", "b"}` a compile error where a string is expected. A string would treat the two
/// literals as an iterator range, which is undefined behavior. Each constructor that takes a string
/// has a deleted overload for this type, so such a call is ambiguous. Pointer pairs such as
/// `{first, last}` and `{data, size}` do not convert to this type and still work.
///
/// Add the deleted overload to a function only if it already has overloads. Otherwise, the function
/// could not be passed by name as a callable.
struct TwoLiterals {
  template <std::size_t size1, std::size_t size2>
  TwoLiterals(const char (&)[size1], const char (&)[size2]);  // NOLINT: implicit, from arrays
};

}  // namespace memcachedlock::detail
