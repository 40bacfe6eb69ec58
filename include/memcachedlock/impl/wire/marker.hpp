// The small items that clients keep beside the server's item and the records, whose formats can't
// be extended.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace memcachedlock::detail {

/// The names of these items, without the prefix.
constexpr std::string_view granted_marker_name = "^granted";
constexpr std::string_view earlier_marker_name = "^earlier";
constexpr std::string_view unconfirmed_marker_name = "^doubt";

/// Returns what a client appends to `^granted` before its first lock under the server item `id`.
[[nodiscard]] std::string granted_marker_entry(std::uint64_t id);
/// Whether the value of `^granted` has that word, or is the `1` of earlier versions. A word may be
/// that of another item, because a flush can overtake it.
[[nodiscard]] bool shows_grant(std::string_view value, std::uint64_t id);

/// The value of the other items: `mcl-note1 SUBJECT NUMBER`. server/markers.hpp gives the meanings.
struct MarkerValue {
  std::uint64_t subject = 0;  ///< the state of the server's item that the memo is about
  std::uint64_t number = 0;

  friend bool operator==(const MarkerValue&, const MarkerValue&) = default;

  [[nodiscard]] std::string encode() const;
  [[nodiscard]] static std::optional<MarkerValue> parse(std::string_view text);
};

/// Returns the name of the item in which the holder with this id says for which lock it waits.
[[nodiscard]] std::string wait_edge_name(std::string_view prefix, std::string_view acquisition_id);

/// The value of such an item: `mcl-wait1 ITEM`.
struct WaitEdge {
  std::string item;  ///< the name of that lock's record

  friend bool operator==(const WaitEdge&, const WaitEdge&) = default;

  [[nodiscard]] std::string encode() const;
  [[nodiscard]] static std::optional<WaitEdge> parse(std::string_view text);
};

}  // namespace memcachedlock::detail
