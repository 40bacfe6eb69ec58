#include "memcachedlock/fencing_token.hpp"

#include <fmt/format.h>

#include <charconv>

#include "text.hpp"

namespace memcachedlock {

std::string FencingToken::to_string() const {
  return fmt::format("{:016x}-{:016x}", epoch, sequence);
}

FencingToken FencingToken::parse(std::string_view text) {
  constexpr std::size_t digits = 16;
  const auto read = [&](std::size_t start, std::uint64_t& number) {
    const char* const end = text.data() + start + digits;
    return std::from_chars(text.data() + start, end, number, 16).ptr == end;
  };
  FencingToken token;
  if (text.size() == 2 * digits + 1 && text[digits] == '-' && read(0, token.epoch) &&
      read(digits + 1, token.sequence))
    return token;
  throw InvalidOption(fmt::format(
      "\"{}\" is not a fencing token, which consists of 16 hexadecimal digits, a hyphen and 16 "
      "more digits",
      detail::excerpt(text)));
}

}  // namespace memcachedlock
