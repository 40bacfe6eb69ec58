// Makes the public enums, FencingToken, Key and ServerAddress formattable with std::format().
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <concepts>
#include <format>
#include <string_view>
#include <type_traits>

namespace memcachedlock {
struct FencingToken;
class Key;
struct ServerAddress;
}  // namespace memcachedlock

namespace memcachedlock::detail {

/// Returns the name of an enumerator. Each public enum specializes this function with a `switch`,
/// so that the compiler reports a missing name. A table would not do, because g++ exports it, and
/// an older program would then replace the shared library's table with its own, shorter one.
template <class Enum>
constexpr std::string_view enumerator_name(Enum value) noexcept = delete;

template <class T>
concept NamedEnum = std::is_enum_v<T> && requires(T value) { detail::enumerator_name(value); };

template <class T>
concept Formattable = NamedEnum<T> || std::same_as<T, FencingToken> || std::same_as<T, Key> ||
                      std::same_as<T, ServerAddress>;

template <Formattable T>
auto formatted_text(const T& value) {
  if constexpr (std::is_enum_v<T>) {
    return detail::enumerator_name(value);
  } else if constexpr (std::same_as<T, Key>) {
    return std::string_view(value.text());
  } else {
    return value.to_string();
  }
}

/// `Base` is a library's formatter for std::string_view, which handles width and alignment.
template <class Base>
struct Formatter : Base {
  auto format(const Formattable auto& value, auto& context) const {
    return Base::format(std::string_view(detail::formatted_text(value)), context);
  }
};

}  // namespace memcachedlock::detail

/// @cond
// `Char` remains a parameter, so that an application's formatter for `char` is more specialized.
template <memcachedlock::detail::Formattable T, std::same_as<char> Char>
struct std::formatter<T, Char>  // NOLINT(*-std-namespace-modification)
    : memcachedlock::detail::Formatter<std::formatter<std::string_view>> {};
/// @endcond
