// Encodes the owner and LockOptions::note in an entry: `OWNER@HOST:PID:THREAD[!]/[NAME];NOTE`. The
// note follows the slash because older clients stop there when they parse the holder.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>

#include "text.hpp"

namespace memcachedlock::detail {

/// Returns the OWNER field of an entry: `-` for an unnamed owner, or `n:` followed by the name. The
/// first `@` of an entry ends this field, so each `@` in the name is written as `^`, which
/// to_safe_token() never produces.
inline std::string encode_owner(std::string_view name) {
  constexpr std::size_t max_name_length = 64;
  if (name.empty()) return "-";
  std::string word = "n:" + to_safe_token(name, max_name_length);
  std::ranges::replace(word, '@', '^');
  return word;
}

/// Decodes an OWNER field into the name or its digest. Returns "" for an unnamed owner.
inline std::string owner_name(std::string_view word) {
  std::string name(word.starts_with("n:") ? word.substr(2) : std::string_view());
  std::ranges::replace(name, '^', '@');
  return name;
}

/// Returns the offset of `/NAME` in `who` (an Entry::who), or the size of `who` if there is none.
inline std::size_t suffix_position(std::string_view who) {
  return std::min(who.find('/', who.find('@')), who.size());
}

/// Returns `who` without the `;NOTE` part.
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
