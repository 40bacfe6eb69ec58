// The word by which a record names an owner: `-`, or `n:` and the name.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>

#include "text.hpp"

namespace memcachedlock::detail {

/// In an entry, the first `@` ends the owner. So each `@` of a name is written as `^`, which no
/// result of to_word() has.
inline std::string owner_word(std::string_view name) {
  constexpr std::size_t longest = 64;
  if (name.empty()) return "-";
  std::string word = "n:" + to_word(name, longest);
  std::ranges::replace(word, '@', '^');
  return word;
}

/// Returns the name in such a word, or its digest. Empty if the owner has no name.
inline std::string owner_name(std::string_view word) {
  std::string name(word.starts_with("n:") ? word.substr(2) : std::string_view());
  std::ranges::replace(name, '^', '@');
  return name;
}

}  // namespace memcachedlock::detail
