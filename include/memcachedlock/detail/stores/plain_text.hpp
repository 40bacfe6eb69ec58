// Any bytes as text that every database takes.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <cstddef>
#include <string>
#include <string_view>

#include "memcachedlock/detail/visible.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// The key, with `\xHH` for each backslash and each byte that is not printable ASCII. Databases
/// refuse bytes that are not of their encoding, or end a text at a NUL. Different keys give
/// different texts.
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

/// escape_to_ascii(), or a digest if that is over 500 bytes, because databases limit what they
/// index.
inline std::string database_key(std::string_view key) {
  constexpr std::size_t longest = 500;
  std::string text = escape_to_ascii(key);
  if (text.size() <= longest) return text;
  // A digest, except for a key of many backslashes that is short enough for memcached.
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

/// The text itself if it is UTF-8, else escape_to_ascii().
inline std::string utf8_or_escaped(const std::string& text) {
  return is_utf8(text) ? text : escape_to_ascii(text);
}

}  // namespace memcachedlock::detail
