// The datagrams between processes that use one lock. One notifies a waiter that it holds the lock
// now, and the other notifies a holder that a client waits.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace memcachedlock::detail {

/// What a process has read after it granted the lock to a waiter. With that, the waiter holds the
/// lock without a request of its own.
struct GrantNotice {
  std::string record;  ///< has only the waiter's own entry
  std::uint64_t cas = 0;
  std::uint64_t metadata_id = 0;  ///< ServerMetadata::id; 0: the item was not read
  std::uint64_t metadata_cas = 0;
  bool alone = true;         ///< whether the waiter's entry is the only one in the record
  bool by_datagram = false;  ///< whether another process has sent it
};

/// `mcl-grant1 ID SERVER_ID ITEM_CAS CAS alone|others RECORD`
struct GrantMessage {
  /// Longest datagram, so that none is fragmented on its way.
  static constexpr std::size_t max_size = 1'200;

  std::string_view acquisition_id;
  GrantNotice grant;

  [[nodiscard]] static std::string encode(std::string_view acquisition_id,
                                          const GrantNotice& grant);
  /// Nothing unless the acquisition id begins with `process` (process_random_id()). The prefix is
  /// compared in constant time, and before the rest is read, because any host may send a datagram.
  [[nodiscard]] static std::optional<GrantMessage> decode(std::string_view text,
                                                          std::string_view process);
};

/// `mcl-queue1 ID`: notifies the holder with this acquisition id that a client waits.
struct QueueMessage {
  [[nodiscard]] static std::string encode(std::string_view acquisition_id);
  /// The acquisition id, checked as by GrantMessage::decode().
  [[nodiscard]] static std::optional<std::string_view> decode(std::string_view text,
                                                              std::string_view process);
};

}  // namespace memcachedlock::detail
