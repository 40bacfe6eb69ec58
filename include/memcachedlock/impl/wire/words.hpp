// A tokenizer for the space-separated text of an item.
#pragma once

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <optional>
#include <string_view>

#include "../base/max_ttl.hpp"
#include "../base/text.hpp"

namespace memcachedlock::detail {

/// The largest accepted Unix time in seconds, which lies beyond the year 30000.
constexpr std::uint64_t max_unix_seconds = 1ULL << 40U;

/// Removes the text up to and including the next separator from `text`, and returns it without the
/// separator.
inline std::string_view take_until(char separator, std::string_view& text) {
  const std::string_view part(text.data(), std::min(text.find(separator), text.size()));
  text.remove_prefix(std::min(part.size() + 1, text.size()));
  return part;
}

inline std::string_view next_word(std::string_view& text) { return take_until(' ', text); }

inline std::optional<std::uint64_t> next_number(std::string_view& text) {
  return parse_number<std::uint64_t>(next_word(text));
}

/// Parses a lease duration. Rejects values that this library never writes, because any application
/// could have stored the item.
inline std::optional<std::chrono::milliseconds> next_lease_duration(std::string_view& text) {
  constexpr std::chrono::milliseconds max_lease = max_ttl;
  const auto number = next_number(text);
  if (!number || *number > static_cast<std::uint64_t>(max_lease.count())) return {};
  return std::chrono::milliseconds(*number);
}

}  // namespace memcachedlock::detail
