// LockOptions::note as the last part of an entry: `OWNER@HOST:PID:THREAD[!]/[NAME];NOTE`. It stands
// behind the slash, because earlier versions read no further than that to find the holder.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>

#include "text.hpp"

namespace memcachedlock::detail {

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

inline std::string note_in(std::string_view who) {
  return percent_decoded(who.substr(std::min(without_note(who).size() + 1, who.size())));
}

}  // namespace memcachedlock::detail
