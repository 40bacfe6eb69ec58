// What a request has read, and in which epoch of the server.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>

#include "../platform/clock.hpp"
#include "../wire/record.hpp"
#include "../wire/server_metadata.hpp"

namespace memcachedlock::detail {

/// A CAS id, and how it was learned. A restarted server counts from 1 again, so the same id may
/// then belong to another holder. It is therefore valid only on the connection that learned it, and
/// on those that were open before.
struct Cas {
  std::uint64_t id = 0;
  std::uint64_t connection = 0;  ///< the number of the connection that learned it
  Clock::time_point sent_at{};   ///< just before that request was sent
};

struct Item {
  std::string value;
  Cas cas;
  std::shared_ptr<ParsedLog> parsed = {};  ///< `value`, if it was parsed for several threads
};

/// The server's item (wire/server_metadata.hpp) as it was read.
struct VersionedMetadata {
  std::shared_ptr<const ServerMetadata> parsed;  ///< null if it is not one of ours
  Cas cas;
  std::string text = {};  ///< the item's text if `item` is null, for the error
};

/// The item of one lock and the server's item, both read in one request.
struct Snapshot {
  std::optional<Item>
      lock;  ///< its `value` is empty if `matches_sent_value`, unless `cas` wrote it
  std::optional<VersionedMetadata> metadata;
  std::uint64_t incarnation = 0;    ///< ClockReading::incarnation() of the server
  bool includes_metadata = false;   ///< the request has read the server's item too
  bool matches_sent_value = false;  ///< `lock` has the value that this request sent
  bool was_resent = false;          ///< the request was sent twice, because the first got no answer
  std::int64_t end = 0;             ///< END in the words that were sent
};

/// Returns the server's item; null if there is none, or if this version can't read it.
inline const ServerMetadata* metadata_in(const Snapshot& snapshot) {
  return snapshot.metadata ? snapshot.metadata->parsed.get() : nullptr;
}

/// Names the time from one loss of a server's memory to the next. A restart changes both numbers,
/// and a flush only `metadata_id`.
struct CacheGeneration {
  std::uint64_t incarnation = 0;  ///< ClockReading::incarnation()
  std::uint64_t metadata_id = 0;  ///< ServerMetadata::id; 0: the server had no item yet

  static CacheGeneration of(const Snapshot& snapshot) {
    const ServerMetadata* const metadata = metadata_in(snapshot);
    return {snapshot.incarnation, metadata != nullptr ? metadata->id : 0};
  }
  /// Whether the server's item in `snapshot` proves that this epoch goes on. memcached may
  /// keep its memory over a restart (-e).
  [[nodiscard]] bool is_proven_by(const Snapshot& snapshot) const {
    return metadata_id != 0 && metadata_id == of(snapshot).metadata_id;
  }
  /// The same, but without an item to compare, the same start suffices.
  [[nodiscard]] bool continues_in(const Snapshot& snapshot) const {
    return is_proven_by(snapshot) || (metadata_id == 0 && incarnation == snapshot.incarnation);
  }
};

}  // namespace memcachedlock::detail
