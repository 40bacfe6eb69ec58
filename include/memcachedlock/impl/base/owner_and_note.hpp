// The owner and LockOptions::note in an entry: `OWNER@HOST:PID:THREAD[!]/[NAME];NOTE`. The note
// stands behind the slash, because earlier versions read no further than that to find the holder.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>

#include "text.hpp"

namespace memcachedlock::detail {

/// The word by which a record names an owner: `-`, or `n:` and the name.
/// In an entry, the first `@` ends the owner. So each `@` of a name is written as `^`, which no
/// result of to_safe_token() has.
inline std::string encode_owner(std::string_view name) {
  constexpr std::size_t longest = 64;
  if (name.empty()) return "-";
  std::string word = "n:" + to_safe_token(name, longest);
  std::ranges::replace(word, '@', '^');
  return word;
}

/// Returns the name in such a word, or its digest. Empty if the owner has no name.
inline std::string owner_name(std::string_view word) {
  std::string name(word.starts_with("n:") ? word.substr(2) : std::string_view());
  std::ranges::replace(name, '^', '@');
  return name;
}

/// Returns where `/NAME` begins in `who`, which is Entry::who; else the size of `who`.
inline std::size_t suffix_position(std::string_view who) {
  return std::min(who.find('/', who.find('@')), who.size());
}

/// Returns `who` up to its note.
inline std::string_view without_note(std::string_view who) {
  return who.substr(0, who.find(';', suffix_position(who)));
}

inline void append_note(std::string& who, std::string_view note) {
  if (note.empty()) return;
  if (suffix_position(who) == who.size()) who += '/';
  who += ';';
  who += percent_encoded(note);
}

inline std::string parse_note(std::string_view who) {
  return percent_decoded(who.substr(std::min(without_note(who).size() + 1, who.size())));
}

}  // namespace memcachedlock::detail
