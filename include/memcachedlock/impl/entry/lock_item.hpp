// Parses the memcached item that stores a lock's record.
#pragma once

#include <optional>
#include <string_view>

#include "../server/server.hpp"
#include "../wire/record.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Returns the record in `item`, or nothing if the item is missing or is not a lock record. See
/// Record::parse() for `removed_id`.
std::optional<Record> parse_record(const std::optional<Item>& item,
                                   std::string_view removed_id = {});

/// Thrown when a lock's item is not a record that this version can parse.
class UnreadableItem final : public ServerError {
 public:
  using ServerError::ServerError;
};

/// Throws UnreadableItem, which says what the item seems to be.
[[noreturn]] void throw_unreadable_item(const Key& key, const Server& server,
                                        std::string_view value);

}  // namespace memcachedlock::detail
