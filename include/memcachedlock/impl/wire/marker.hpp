// Markers and wait edges: small auxiliary items for data that does not fit into the server metadata
// or the records, whose formats cannot be extended.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace memcachedlock::detail {

/// The item names of the markers, without the client's prefix.
constexpr std::string_view granted_marker_name = "^granted";
constexpr std::string_view earlier_marker_name = "^earlier";
constexpr std::string_view unconfirmed_marker_name = "^doubt";

/// Returns the text that a client appends to `^granted` before its first lock under the metadata
/// with this `id`.
[[nodiscard]] std::string granted_marker_entry(std::uint64_t id);
/// Returns whether the value of `^granted` contains the entry for `id`, or is the `1` that earlier
/// versions write. The id must be compared because an append delayed past a flush can leave an
/// entry for older metadata.
[[nodiscard]] bool shows_grant(std::string_view value, std::uint64_t id);

/// The value of the `^earlier` and `^doubt` markers: `mcl-note1 SUBJECT NUMBER`. server/markers.hpp
/// explains the fields for each.
struct MarkerValue {
  std::uint64_t subject = 0;  ///< The id or CAS id of the metadata that the marker refers to.
  std::uint64_t number = 0;

  friend bool operator==(const MarkerValue&, const MarkerValue&) = default;

  [[nodiscard]] std::string encode() const;
  [[nodiscard]] static std::optional<MarkerValue> parse(std::string_view text);
};

/// Returns the item name of the wait edge that records which lock the holder with this acquisition
/// id is waiting for.
[[nodiscard]] std::string wait_edge_name(std::string_view prefix, std::string_view acquisition_id);

/// An edge of the wait-for graph, stored as `mcl-wait1 ITEM`.
struct WaitEdge {
  std::string item;  ///< The item name of the awaited lock's record.

  friend bool operator==(const WaitEdge&, const WaitEdge&) = default;

  [[nodiscard]] std::string encode() const;
  [[nodiscard]] static std::optional<WaitEdge> parse(std::string_view text);
};

}  // namespace memcachedlock::detail
