// The words of an item's text, read one after the other.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string_view>

#include "../base/text.hpp"

namespace memcachedlock::detail {

/// Seconds from 1970; beyond the year 30000.
constexpr std::uint64_t latest_second = 1ULL << 40U;

inline std::string_view next_word(std::string_view& text) {
  const auto space = text.find(' ');
  const std::string_view word = text.substr(0, space);
  text = space == std::string_view::npos ? std::string_view{} : text.substr(space + 1);
  return word;
}

inline std::optional<std::uint64_t> next_number(std::string_view& text) {
  return number_in<std::uint64_t>(next_word(text));
}

/// Refuses leases that this library never writes, because any program may have stored the item.
inline std::optional<std::chrono::milliseconds> next_lease(std::string_view& text) {
  constexpr std::chrono::milliseconds longest = std::chrono::hours(24 * 30);
  const auto number = next_number(text);
  if (!number || *number > static_cast<std::uint64_t>(longest.count())) return {};
  return std::chrono::milliseconds(*number);
}

}  // namespace memcachedlock::detail
