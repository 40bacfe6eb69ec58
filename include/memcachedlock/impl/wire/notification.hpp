// The datagrams exchanged by processes that use the same lock. One tells a waiter that it now holds
// the lock, and the other tells a holder that a client is waiting.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace memcachedlock::detail {

/// Tells a waiter that it now holds the lock. The notice carries what the sender has just read from
/// memcached, so that the waiter does not have to read it again.
struct GrantNotice {
  std::string record;  ///< An encoded record with only the waiter's own entry.
  std::uint64_t cas = 0;
  std::uint64_t metadata_id = 0;  ///< ServerMetadata::id, or 0 if the metadata was not read.
  std::uint64_t metadata_cas = 0;
  bool alone = true;         ///< Whether the stored record has no other entries.
  bool by_datagram = false;  ///< Whether the notice came from another process.
};

/// The datagram that delivers a GrantNotice to the waiter with this acquisition id. Its format is
/// `mcl-grant1 ID SERVER_ID ITEM_CAS CAS alone|others RECORD`.
struct GrantMessage {
  /// The maximum datagram size in bytes, chosen to avoid IP fragmentation.
  static constexpr std::size_t max_size = 1'200;

  std::string_view acquisition_id;
  GrantNotice grant;

  [[nodiscard]] static std::string encode(std::string_view acquisition_id,
                                          const GrantNotice& grant);
  /// Parses a datagram. Returns nothing unless its acquisition id begins with `process`, the secret
  /// random id of this process. Any host can send a datagram, so that prefix is compared first, and
  /// in constant time so that the timing does not reveal it.
  [[nodiscard]] static std::optional<GrantMessage> decode(std::string_view text,
                                                          std::string_view process);
};

/// `mcl-queue1 ID`: notifies the holder with this acquisition id that a client waits.
struct WaiterArrivedMessage {
  [[nodiscard]] static std::string encode(std::string_view acquisition_id);
  /// Returns the acquisition id after the same checks as in GrantMessage::decode().
  [[nodiscard]] static std::optional<std::string_view> decode(std::string_view text,
                                                              std::string_view process);
};

}  // namespace memcachedlock::detail
