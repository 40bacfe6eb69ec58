#include "base/text.hpp"

#include <algorithm>
#include <cstddef>

#include "memcachedlock/detail/visible.hpp"

namespace memcachedlock::detail {

namespace {

std::string_view trimmed(std::string_view text) {
  const auto first = text.find_first_not_of(white_space);
  if (first == std::string_view::npos) return {};
  return text.substr(first, text.find_last_not_of(white_space) - first + 1);
}

}  // namespace

std::string_view bare(std::string_view text) {
  constexpr std::string_view byte_order_mark = "\xef\xbb\xbf";
  if (text.starts_with(byte_order_mark)) text.remove_prefix(byte_order_mark.size());
  text = trimmed(text);
  const bool is_quoted = (text.starts_with('"') || text.starts_with('\'')) &&
                         text.find(text.front(), 1) == text.size() - 1;
  return is_quoted ? trimmed(text.substr(1, text.size() - 2)) : text;
}

std::string lower_case(std::string_view text) {
  std::string result(text);
  for (char& c : result) {
    if (c >= 'A' && c <= 'Z') c = static_cast<char>(c - 'A' + 'a');
  }
  return result;
}

std::string excerpt(std::string_view text) {
  constexpr std::size_t most = 80;
  constexpr std::size_t longest_character = 4;
  std::size_t end = std::min(text.size(), most);
  const auto is_continuation = [&] {
    return (static_cast<unsigned char>(text[end]) & 0xc0U) == 0x80;
  };
  while (end < text.size() && is_continuation() && most - end < longest_character) --end;
  std::string result = visible(text.substr(0, end));
  if (end < text.size()) result += "...";
  return result;
}

}  // namespace memcachedlock::detail
