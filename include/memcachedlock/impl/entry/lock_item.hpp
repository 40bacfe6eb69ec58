// Reads the item of a lock.
#pragma once

#include <optional>
#include <string_view>

#include "../server/server.hpp"
#include "../wire/record.hpp"
#include "memcachedlock/error.hpp"
#include "memcachedlock/key.hpp"

namespace memcachedlock::detail {

/// Returns the record in the item, or nothing if there is no item or it is not a lock's. See
/// Record::parse() for `removed_id`.
std::optional<Record> parse_record(const std::optional<Item>& item,
                                   std::string_view removed_id = {});

/// The item of a lock is not a record that this version reads.
class UnreadableItem final : public ServerError {
 public:
  using ServerError::ServerError;
};

/// Throws UnreadableItem, which says what the item seems to be.
[[noreturn]] void raise_unreadable_item(const Key& key, const Server& server,
                                        std::string_view value);

}  // namespace memcachedlock::detail
