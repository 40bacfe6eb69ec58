// A majority lock is stored on three servers, and is held while two of these *replicas* are. Any
// two quorums share a replica, which has only one holder (PROTOCOL.md, "Rules of majorities").
#pragma once

#include <array>
#include <cstddef>

#include "../platform/clock.hpp"

namespace memcachedlock::detail {

constexpr std::size_t max_replicas = 3;
constexpr std::size_t replicas_in_quorum = max_replicas / 2 + 1;

/// Returns the time until which a quorum of these leases is valid. A replica that is not held has a
/// default-constructed time.
[[nodiscard]] Clock::time_point end_of_quorum(std::array<Clock::time_point, max_replicas> ends);

}  // namespace memcachedlock::detail
