#include "note.hpp"

#include <fmt/format.h>

#include "words.hpp"

namespace memcachedlock::detail {

namespace {

constexpr std::string_view note_version = "mcl-note1";

}  // namespace

std::string Note::encode() const { return fmt::format("{} {} {}", note_version, subject, number); }

std::optional<Note> Note::parse(std::string_view text) {
  if (next_word(text) != note_version) return {};
  const auto subject = next_number(text);
  const auto number = next_number(text);
  if (!subject || !number || *number > latest_second || !text.empty()) return {};
  return Note{*subject, *number};
}

}  // namespace memcachedlock::detail
