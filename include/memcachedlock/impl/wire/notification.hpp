// The datagrams exchanged by processes that use the same lock. They tell a waiter that it holds
// the lock or is about to get it, and a holder that a client is waiting.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace memcachedlock::detail {

/// Tells a waiter that it now holds the lock. The notice carries the lock's state as the sender has
/// just read it from memcached, which saves the waiter a read.
struct GrantNotice {
  std::string record;             ///< An encoded record with only the waiter's own entry.
  std::uint64_t cas = 0;          ///< The CAS id of the lock's item.
  std::uint64_t metadata_id = 0;  ///< ServerMetadata::id, or 0 if the metadata was not read.
  std::uint64_t metadata_cas = 0;
  bool is_only_entry = true;  ///< Whether the stored record has no other entries.
  bool by_datagram = false;   ///< Whether the notice came from another process.
  /// The predecessor's fencing epoch in a direct handoff, whose notice has no other content.
  std::optional<std::uint64_t> predecessor_epoch = {};
};

/// The datagram that delivers a GrantNotice to the waiter with this acquisition id. It consists of
/// these space-separated fields: `mcl-grant1`, the acquisition id, and then the notice's
/// `metadata_id`, `metadata_cas`, `cas`, the word `alone` or `others`, and `record`.
struct GrantMessage {
  /// The maximum datagram size in bytes, chosen to avoid IP fragmentation.
  static constexpr std::size_t max_size = 1'200;

  std::string_view acquisition_id;
  GrantNotice grant;

  [[nodiscard]] static std::string encode(std::string_view acquisition_id,
                                          const GrantNotice& grant);
  /// Parses a datagram. Returns nothing unless its acquisition id begins with `process_secret`, the
  /// secret random id of this process. Any host can send a datagram, so that prefix is compared
  /// first, and in constant time so that the timing does not reveal it.
  [[nodiscard]] static std::optional<GrantMessage> decode(std::string_view text,
                                                          std::string_view process_secret);
};

/// The datagram that tells a holder that another client has started to wait for its lock. It
/// consists of `mcl-queue1 ` and the holder's acquisition id.
struct WaiterArrivedMessage {
  [[nodiscard]] static std::string encode(std::string_view acquisition_id);
  /// Returns the acquisition id in the datagram, or nothing unless that id begins with
  /// `process_secret`, the secret random id of this process.
  [[nodiscard]] static std::optional<std::string_view> decode(std::string_view text,
                                                              std::string_view process_secret);
};

/// The datagram that tells a waiter that the holder is sending its release. It consists of
/// `mcl-next1 ` and the waiter's acquisition id, and is decoded like a WaiterArrivedMessage.
struct ReleaseHintMessage {
  [[nodiscard]] static std::string encode(std::string_view acquisition_id);
  [[nodiscard]] static std::optional<std::string_view> decode(std::string_view text,
                                                              std::string_view process_secret);
};

/// Two secrets that stand for an acquisition id in the datagrams between neighbors in a queue. Only
/// a client that has read the record can compute them, and they do not reveal the id.
struct EntrySecrets {
  explicit EntrySecrets(std::string_view acquisition_id);

  std::string name;   ///< Addresses the entry in an IntroductionMessage.
  std::string proof;  ///< Authenticates the entry's DepartureMessage.
};

/// The datagram that tells an entry where to reach the waiter directly behind it. It consists of
/// `mcl-behind1`, the entry's EntrySecrets::name, and the waiter's notification address.
struct IntroductionMessage {
  std::string name;
  std::string notify_address;

  [[nodiscard]] std::string encode() const;
  [[nodiscard]] static std::optional<IntroductionMessage> decode(std::string_view text);
};

/// The datagram with which a holder that is sending its release answers an introduction. It
/// consists of `mcl-ahead1` and the holder's EntrySecrets::proof, followed by `leaving` for a mere
/// hint, or by `finished` and the holder's fencing epoch for a direct handoff.
struct DepartureMessage {
  std::string proof;
  std::optional<std::uint64_t> finished_in_epoch;

  [[nodiscard]] std::string encode() const;
  [[nodiscard]] static std::optional<DepartureMessage> decode(std::string_view text);
};

}  // namespace memcachedlock::detail
