// Makes the public enums, FencingToken, Key and ServerAddress formattable with fmt, as they are
// with std::format(). An application that includes this header must link fmt itself. With either
// library, your own formatter takes precedence if it names the type or is specialized for `char`.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <fmt/format.h>

#include <concepts>
#include <string_view>

#include "memcachedlock/detail/formatter.hpp"

/// @cond
// All parameters remain open, so that an application's formatter for `char` is more specialized.
template <memcachedlock::detail::Formattable T, std::same_as<char> Char, class Enable>
struct fmt::formatter<T, Char, Enable>
    : memcachedlock::detail::Formatter<fmt::formatter<fmt::string_view>> {};
/// @endcond
