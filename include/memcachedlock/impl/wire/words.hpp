// The words of an item's text, read one after the other.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <optional>
#include <string_view>

#include "../base/text.hpp"

namespace memcachedlock::detail {

/// Seconds from 1970; beyond the year 30000.
constexpr std::uint64_t max_unix_seconds = 1ULL << 40U;

/// Takes the text up to the next separator, and that separator, from `text`.
inline std::string_view take_until(char separator, std::string_view& text) {
  const std::string_view part(text.data(), std::min(text.find(separator), text.size()));
  text.remove_prefix(std::min(part.size() + 1, text.size()));
  return part;
}

inline std::string_view next_word(std::string_view& text) { return take_until(' ', text); }

inline std::optional<std::uint64_t> next_number(std::string_view& text) {
  return parse_number<std::uint64_t>(next_word(text));
}

/// Refuses leases that this library never writes, because any program may have stored the item.
inline std::optional<std::chrono::milliseconds> next_lease(std::string_view& text) {
  constexpr std::chrono::milliseconds longest = std::chrono::hours(24 * 30);
  const auto number = next_number(text);
  if (!number || *number > static_cast<std::uint64_t>(longest.count())) return {};
  return std::chrono::milliseconds(*number);
}

}  // namespace memcachedlock::detail
