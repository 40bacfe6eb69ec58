// Encodes and decodes the label of a holder or waiter in memcached (Entry::who), whose format is
// `OWNER@HOST:PID:THREAD[!]/[NAME];NOTE`. NAME is the lock's readable name, and NOTE is
// LockOptions::note. For example, `-@web1:42:43/;backup` has an unnamed owner and the note
// "backup".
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
  std::string owner_field = "n:" + to_safe_token(name, max_name_length);
  std::ranges::replace(owner_field, '@', '^');
  return owner_field;
}

/// Decodes an OWNER field into the name or its digest. Returns "" for an unnamed owner.
inline std::string owner_name(std::string_view owner_field) {
  std::string name(owner_field.starts_with("n:") ? owner_field.substr(2) : std::string_view());
  std::ranges::replace(name, '^', '@');
  return name;
}

/// Returns the offset of the `/NAME;NOTE` suffix in a holder's or waiter's label, or the size of
/// the label if it has no suffix.
inline std::size_t label_suffix_offset(std::string_view label) {
  return std::min(label.find('/', label.find('@')), label.size());
}

/// Returns `label` without the `;NOTE` part.
inline std::string_view without_note(std::string_view label) {
  return label.substr(0, label.find(';', label_suffix_offset(label)));
}

inline void append_note(std::string& label, std::string_view note) {
  if (note.empty()) return;
  if (label_suffix_offset(label) == label.size()) label += '/';
  label += ';';
  label += percent_encoded(note);
}

inline std::string parse_note(std::string_view label) {
  return percent_decoded(label.substr(std::min(without_note(label).size() + 1, label.size())));
}

}  // namespace memcachedlock::detail
