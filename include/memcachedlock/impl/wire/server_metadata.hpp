// The item about the server itself, which clients keep at each server. It shows whether the server
// has lost its memory, and by which server list clients lock.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace memcachedlock::detail {

/// A server list, and which of its entries is the server that has the item.
struct StoredServerList {
  std::string text;  ///< as list_text() writes it
  std::string self;  ///< the marked entry; empty: this server is none of them

  friend bool operator==(const StoredServerList&, const StoredServerList&) = default;
  [[nodiscard]] bool has_one() const { return text.find(',') == std::string::npos; }
};

/// The value of the server's item:
/// `mcl-server1 ID NUMBER LONGEST_LEASE_MS MADE_S [?]LIST`, or `LIST>LIST@FLOOR` in a move.
struct ServerMetadata {
  std::uint64_t id = 0;             ///< changes when the server loses its memory
  std::uint64_t fencing_epoch = 0;  ///< FencingToken::epoch; never falls
  std::chrono::milliseconds max_lease{0};
  std::int64_t created_at =
      0;                  ///< when, by the server's clock, rounded up; 0: the server was new in use
  bool confirmed = true;  ///< false: no lock is granted by this item yet
  StoredServerList list = {};                 ///< in a move, the old one
  std::optional<StoredServerList> next = {};  ///< in a move, the new one
  std::uint64_t floor = 0;  ///< in a move: least `epoch` of tokens for keys that change servers

  friend bool operator==(const ServerMetadata&, const ServerMetadata&) = default;

  [[nodiscard]] std::string encode() const;
  [[nodiscard]] static std::optional<ServerMetadata> parse(std::string_view text);
  /// The list for people, in a move `OLD > NEW`.
  [[nodiscard]] std::string lists() const;

  /// Longest server list in bytes, because each acquire reads the item.
  static constexpr std::size_t max_list = 8'000;
  /// The most servers that libmemcached can distribute keys to.
  static constexpr std::size_t max_servers = 100;
  /// Highest `fencing_epoch` and `floor`. New numbers are the server's time in nanoseconds, which
  /// reaches this in the year 2116.
  static constexpr std::uint64_t max_fencing_epoch = 1ULL << 62U;
};

/// The item by which clients of earlier versions count fencing tokens, and wait after a restart.
/// The value of the item `PREFIX^epoch`: `mcl-epoch1 NUMBER LONGEST_LEASE_MS`. Both numbers are
/// those of the server's item (ServerMetadata).
struct LegacyEpochItem {
  std::uint64_t fencing_epoch = 0;
  std::chrono::milliseconds max_lease{0};

  [[nodiscard]] std::string encode() const;
  [[nodiscard]] static std::optional<LegacyEpochItem> parse(std::string_view text);
};

}  // namespace memcachedlock::detail
