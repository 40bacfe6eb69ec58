// Encodes arbitrary bytes as text that every database accepts.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <cstddef>
#include <string>
#include <string_view>

#include "memcachedlock/detail/visible.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Returns the key with `\xHH` for each backslash and each byte that is not printable ASCII,
/// because databases reject bytes that are invalid in their encoding, or truncate at a NUL.
/// Distinct keys yield distinct strings.
inline std::string escape_to_ascii(std::string_view key) {
  std::string text;
  text.reserve(key.size());
  for (const char& c : key) {
    if (c >= ' ' && c <= '~' && c != '\\') {
      text += c;
    } else {
      append_hex_escaped(text, {&c, 1});
    }
  }
  return text;
}

/// Returns escape_to_ascii(), or a digest if the result exceeds 500 bytes, because databases limit
/// the size of index entries.
inline std::string database_key(std::string_view key) {
  constexpr std::size_t max_size = 500;
  std::string text = escape_to_ascii(key);
  if (text.size() <= max_size) return text;
  // Key::item() hashes a key that is too long for memcached. It returns a shorter key unhashed,
  // which happens here if only the escaping has made the key too long (for example, a key that
  // consists of backslashes).
  return "sha256:" + Key({}, {}, key).item();
}

/// Whether the text is valid UTF-8.
inline bool is_utf8(std::string_view text) {
  while (!text.empty()) {
    const std::size_t size = decode_utf8_char(text).size;
    if (size == 0) return false;
    text.remove_prefix(size);
  }
  return true;
}

/// Returns `text` unchanged if it is valid UTF-8, and escape_to_ascii() of it otherwise.
inline std::string utf8_or_escaped(const std::string& text) {
  return is_utf8(text) ? text : escape_to_ascii(text);
}

}  // namespace memcachedlock::detail
