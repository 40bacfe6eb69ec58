// Short-lived items with which the library tests a server.
#pragma once

#include <fmt/format.h>

#include <ctime>
#include <optional>
#include <string>
#include <utility>

#include "../platform/process.hpp"
#include "server.hpp"

namespace memcachedlock::detail {

/// Returns a random key that no lock can have. The name `^doctor` is a stored format, although
/// ordinary clients use it too.
inline Key temporary_key(const std::string& prefix) {
  return *key_from_item(prefix, fmt::format("{}^doctor{:x}", prefix, random_bits() >> 32U));
}

/// Adds a short-lived item, and returns what the server then stores under that key. The value
/// of the result is empty if it equals `value`.
inline std::optional<Item> add_temporary_item(Server& server, const Key& key, std::string value) {
  constexpr std::time_t ttl_seconds = 10;
  const Connection::Write write{
      .key = key.item(), .command = Command::add, .value = std::move(value), .expiry = ttl_seconds};
  return server.write_and_read_items({&write, 1}, {}).front().lock;
}

}  // namespace memcachedlock::detail
