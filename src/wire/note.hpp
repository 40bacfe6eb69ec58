// The small items that clients keep beside the server's item, whose format can't be extended.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace memcachedlock::detail {

/// The names of these items, without the prefix.
constexpr std::string_view granted_note = "^granted";
constexpr std::string_view earlier_note = "^earlier";
constexpr std::string_view doubt_note = "^doubt";

/// The value of such an item: `mcl-note1 SUBJECT NUMBER`. server/notes.hpp gives the meanings.
struct Note {
  std::uint64_t subject = 0;  ///< the state of the server's item that the note is about
  std::uint64_t number = 0;

  friend bool operator==(const Note&, const Note&) = default;

  [[nodiscard]] std::string encode() const;
  [[nodiscard]] static std::optional<Note> parse(std::string_view text);
};

}  // namespace memcachedlock::detail
