// How soon a waiter must act, so that other clients can tell it from a crashed one (PROTOCOL.md,
// "Rules of the queue").
#pragma once

#include <algorithm>
#include <chrono>

#include "../wire/record.hpp"

namespace memcachedlock::detail {

/// How long a waiter may take to confirm that it got the lock.
constexpr std::chrono::milliseconds confirmation_grace{2'000};

/// The maximum pauses between two polls, for the first waiter in the queue and for those behind it.
/// Waiters must notice in time that they got the lock, or that an entry ahead of them has expired.
constexpr std::chrono::milliseconds max_pause_of_first_waiter{250};
constexpr std::chrono::milliseconds max_pause_in_queue{500};

/// Returns how long a waiter may take to confirm that it got the lock before others consider it
/// dead. The same timeout applies to the waiters behind it, so it has a lower bound that leaves
/// them enough time to update their entries and show that they are alive.
[[nodiscard]] constexpr std::chrono::milliseconds grant_confirmation_timeout(const Entry& entry) {
  return std::clamp(entry.lease, confirmation_grace / 10, confirmation_grace);
}

/// Returns whether the lease is so short that a waiter's normal pauses between polls
/// would be a significant delay in comparison.
[[nodiscard]] constexpr bool is_brief_lease(std::chrono::milliseconds lease) {
  return lease < std::chrono::seconds(3);
}

}  // namespace memcachedlock::detail
