// The item by which clients of earlier versions count fencing tokens, and wait after a restart.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace memcachedlock::detail {

/// The value of the item `PREFIX^epoch`: `mcl-epoch1 NUMBER LONGEST_LEASE_MS`. Both numbers are
/// those of the server's item (ServerItem).
struct FormerEpoch {
  std::uint64_t number = 0;
  std::chrono::milliseconds max_lease{0};

  [[nodiscard]] std::string encode() const;
  [[nodiscard]] static std::optional<FormerEpoch> parse(std::string_view text);
};

}  // namespace memcachedlock::detail
