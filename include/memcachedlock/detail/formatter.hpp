// Makes the public enums, FencingToken, Key and ServerAddress formattable with std::format().
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <array>
#include <concepts>
#include <cstddef>
#include <format>
#include <string_view>
#include <type_traits>

namespace memcachedlock {
struct FencingToken;
class Key;
struct ServerAddress;
}  // namespace memcachedlock

namespace memcachedlock::detail {

template <class... Names>
constexpr auto names(Names... texts) {
  return std::array{std::string_view(texts)...};
}
/// The names of an enum's values, in declaration order. Each public enum specializes this.
template <class Enum>
inline constexpr std::array<std::string_view, 0> enumerator_names{};

template <class T>
concept Formattable = (!enumerator_names<T>.empty()) || std::same_as<T, FencingToken> ||
                      std::same_as<T, Key> || std::same_as<T, ServerAddress>;

template <Formattable T>
auto formatted_text(const T& value) {
  if constexpr (std::is_enum_v<T>) {
    const auto index = static_cast<std::size_t>(value);
    return index < enumerator_names<T>.size() ? enumerator_names<T>[index] : "unknown";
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
