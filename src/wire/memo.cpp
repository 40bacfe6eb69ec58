#include "memo.hpp"

#include <fmt/format.h>

#include "words.hpp"

namespace memcachedlock::detail {

namespace {

constexpr std::string_view memo_version = "mcl-note1";

}  // namespace

std::string granted_word(std::uint64_t id) { return fmt::format(" {:016x}", id); }

bool shows_grant(std::string_view value, std::uint64_t id) {
  return !value.starts_with(' ') || value.find(granted_word(id)) != std::string_view::npos;
}

std::string Memo::encode() const { return fmt::format("{} {} {}", memo_version, subject, number); }

std::optional<Memo> Memo::parse(std::string_view text) {
  if (next_word(text) != memo_version) return {};
  const auto subject = next_number(text);
  const auto number = next_number(text);
  if (!subject || !number || *number > latest_second || !text.empty()) return {};
  return Memo{*subject, *number};
}

}  // namespace memcachedlock::detail
