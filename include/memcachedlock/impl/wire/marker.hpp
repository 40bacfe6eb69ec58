// Small auxiliary memcached items. A marker stores a fact about a server that does not fit into the
// server's metadata item, whose format cannot be extended. A wait edge stores which lock a holder
// is waiting for, so that deadlocks can be detected.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace memcachedlock::detail {

/// The memcached keys of the markers, without the client's prefix. `^granted` records that the
/// server has granted a lock. `^earlier` stores the longest lease that may predate a restart or
/// flush. `^doubt` stores a time at which the server's metadata was still unconfirmed.
constexpr std::string_view granted_marker_name = "^granted";
constexpr std::string_view earlier_lease_marker_name = "^earlier";
constexpr std::string_view unconfirmed_marker_name = "^doubt";

/// Returns the text that a client appends to the `^granted` item to record that the server has
/// granted a lock since its last restart or flush. `metadata_id` is the current ServerMetadata::id.
[[nodiscard]] std::string granted_marker_text(std::uint64_t metadata_id);
/// Returns whether `value`, the content of the `^granted` item, shows that a lock was granted while
/// the server's metadata had this `metadata_id`. The item's existence alone does not prove that,
/// because a write from before a flush may have arrived after it. A stored item can also have
/// the value `1`, which matches any id.
[[nodiscard]] bool granted_marker_matches(std::string_view value, std::uint64_t metadata_id);

/// The value of the marker items `^earlier` and `^doubt`, stored as `mcl-note1 SUBJECT NUMBER`. In
/// `^earlier`, these are the id of the server's metadata and a lease duration in milliseconds. In
/// `^doubt`, they are the metadata's CAS id and a server time at which that metadata was still
/// unconfirmed.
struct MarkerValue {
  std::uint64_t metadata_id_or_cas =
      0;  ///< The id or CAS id of the metadata that the marker refers to.
  std::uint64_t number = 0;

  friend bool operator==(const MarkerValue&, const MarkerValue&) = default;

  [[nodiscard]] std::string encode() const;
  [[nodiscard]] static std::optional<MarkerValue> parse(std::string_view text);
};

/// Returns the item name of the wait edge that records which lock the holder with this acquisition
/// id is waiting for.
[[nodiscard]] std::string wait_edge_name(std::string_view prefix, std::string_view acquisition_id);

/// Records that the holder of one lock is waiting for another lock, which is an edge of the
/// wait-for graph used for deadlock detection. It is stored as `mcl-wait1 ` followed by `item`.
struct WaitEdge {
  std::string item;  ///< The item name of the awaited lock's record.

  friend bool operator==(const WaitEdge&, const WaitEdge&) = default;

  [[nodiscard]] std::string encode() const;
  [[nodiscard]] static std::optional<WaitEdge> parse(std::string_view text);
};

}  // namespace memcachedlock::detail
