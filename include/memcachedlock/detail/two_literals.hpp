// Keeps two string literals in braces from being taken for one text.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <cstddef>

namespace memcachedlock::detail {

/// What `{"a", "b"}` converts to, besides a string. A string takes the two literals for the ends of
/// a range, which is undefined behaviour. So each constructor that takes text has a deleted
/// overload for this type, which makes such a call ambiguous. `{first, last}` and `{data, size}`
/// with pointers do not convert to it.
///
/// A function has such an overload only if it has others anyway, because an overloaded name can't
/// be passed as a callable.
struct TwoLiterals {
  template <std::size_t first, std::size_t second>
  TwoLiterals(const char (&)[first], const char (&)[second]);  // NOLINT: implicit, from arrays
};

}  // namespace memcachedlock::detail
