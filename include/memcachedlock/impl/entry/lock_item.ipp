#include "lock_item.hpp"

#include <fmt/format.h>

namespace memcachedlock::detail {

std::optional<Record> record_in(const std::optional<Item>& item, std::string_view removed_id) {
  if (!item) return std::nullopt;
  return item->parsed ? item->parsed->record_for(removed_id)
                      : Record::parse(item->value, removed_id);
}

void reject_item(const Key& key, const Server& server, std::string_view value) {
  if (Record::is_of_another_version(value)) {
    throw UnreadableItem(
        fmt::format("the lock \"{}\" on {} was written by another version of memcachedlock, whose "
                    "records this one does not read; use one version for all clients of a server",
                    key.item(), server.name()),
        key.text(), server.name());
  }
  if (Record::is_of_this_version(value)) {
    throw UnreadableItem(
        fmt::format(
            "the lock \"{}\" on {} can't be read: too many have written to it, or something "
            "else has; it can be used again once its item has expired or was deleted",
            key.item(), server.name()),
        key.text(), server.name());
  }
  throw UnreadableItem(
      fmt::format("the item \"{}\" on {} is no lock: something else uses this name; choose "
                  "another key, or another ClientOptions::prefix",
                  key.item(), server.name()),
      key.text(), server.name());
}

}  // namespace memcachedlock::detail
