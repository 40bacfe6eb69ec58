// The results of a read, and the cache generation of the server that they came from.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>

#include "../platform/clock.hpp"
#include "../wire/record.hpp"
#include "../wire/server_metadata.hpp"

namespace memcachedlock::detail {

/// A CAS id, and where and when it was read. A restarted server counts from 1 again, so the same id
/// may then belong to another holder's record. An id is therefore valid only on the connection that
/// read it and on connections that were already open at that time.
struct Cas {
  std::uint64_t id = 0;
  std::uint64_t connection = 0;  ///< the serial number of the connection that read `id`
  Clock::time_point sent_at{};   ///< just before the read was sent
};

struct Item {
  std::string value;
  Cas cas;
  /// The parsed `value`, if it was parsed once on behalf of several threads.
  std::shared_ptr<ParsedLog> parsed = {};
};

/// The server metadata (wire/server_metadata.hpp) as it was read, with its CAS id.
struct VersionedMetadata {
  std::shared_ptr<const ServerMetadata> parsed;  ///< null if this version cannot parse the item
  Cas cas;
  std::string text = {};  ///< the raw item if `parsed` is null, for the error message
};

/// One lock's item and the server metadata, both read in the same request.
struct Snapshot {
  /// Its `value` is left empty if `matches_sent_value` is set, unless the command was `cas`.
  std::optional<Item> lock;
  std::optional<VersionedMetadata> metadata;
  std::uint64_t incarnation = 0;    ///< ClockReading::incarnation() of the server
  bool includes_metadata = false;   ///< the request also asked for the server metadata
  bool matches_sent_value = false;  ///< `lock` has the value that this request sent
  /// The request was retried, because the first attempt got no response.
  bool was_resent = false;
  std::int64_t end = 0;  ///< the END that was filled into the log ops sent
};

/// Returns the server metadata, or null if there is none or this version cannot parse it.
inline const ServerMetadata* metadata_in(const Snapshot& snapshot) {
  return snapshot.metadata ? snapshot.metadata->parsed.get() : nullptr;
}

/// Identifies the period from one restart or flush of a server to the next. A restart changes both
/// fields, and a flush changes only `metadata_id`.
struct CacheGeneration {
  std::uint64_t incarnation = 0;  ///< ClockReading::incarnation()
  std::uint64_t metadata_id = 0;  ///< ServerMetadata::id, or 0 if the server had no metadata yet

  static CacheGeneration of(const Snapshot& snapshot) {
    const ServerMetadata* const metadata = metadata_in(snapshot);
    return {snapshot.incarnation, metadata != nullptr ? metadata->id : 0};
  }
  /// Whether the server metadata in `snapshot` proves that this generation is still current. The
  /// incarnation is not compared, because memcached can keep its items across a restart (-e).
  [[nodiscard]] bool is_proven_by(const Snapshot& snapshot) const {
    return metadata_id != 0 && metadata_id == of(snapshot).metadata_id;
  }
  /// Like is_proven_by(), but if this generation has no metadata id, an unchanged incarnation is
  /// enough.
  [[nodiscard]] bool continues_in(const Snapshot& snapshot) const {
    return is_proven_by(snapshot) || (metadata_id == 0 && incarnation == snapshot.incarnation);
  }
};

}  // namespace memcachedlock::detail
