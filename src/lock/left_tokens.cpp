#include "lock/left_tokens.hpp"

#include <algorithm>
#include <array>
#include <cstddef>
#include <functional>

#include "base/kept_over_fork.hpp"

namespace memcachedlock::detail {

namespace {

/// The whole id, not only its hash, because a mistake would remove the entry of another holder.
struct LeftToken {
  std::array<char, 56> text;  // has room for any id of next_token()
  std::size_t size;
};

/// The latest ids. Their hashes have an array of their own, which is quick to search.
struct Ring {
  static constexpr std::size_t size = 2'048;
  std::size_t noted MCL_GUARDED_BY(kept_over_fork) = 0;
  std::array<std::size_t, size> hashes MCL_GUARDED_BY(kept_over_fork);
  std::array<LeftToken, size> tokens MCL_GUARDED_BY(kept_over_fork);
};
constinit MadeOnDemand<Ring> left_tokens;

}  // namespace

void prepare_left_tokens() { left_tokens.make(); }

void note_left(std::string_view token) noexcept {
  Ring* const ring = left_tokens.find();
  if (ring == nullptr) return;
  const MutexLock lock(kept_over_fork);
  const std::size_t at = ring->noted++ % Ring::size;
  ring->hashes[at] = std::hash<std::string_view>{}(token);
  LeftToken& left = ring->tokens[at];
  left.size = token.copy(left.text.data(), left.text.size());
}

bool was_left(std::string_view token) noexcept {
  const Ring* const ring = left_tokens.find();
  if (ring == nullptr) return false;
  const std::size_t hash = std::hash<std::string_view>{}(token);
  const MutexLock lock(kept_over_fork);
  for (std::size_t at = 0; at < std::min(ring->noted, Ring::size); ++at) {
    if (ring->hashes[at] != hash) continue;
    const LeftToken& left = ring->tokens[at];
    if (token == std::string_view(left.text.data(), left.size)) return true;
  }
  return false;
}

}  // namespace memcachedlock::detail
