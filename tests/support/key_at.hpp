// Finds a key by its home server.
#pragma once

#include <string>

#include "memcachedlock/client.hpp"

/// Returns a key that begins with `key` and whose home server has this address.
inline std::string key_at(const memcachedlock::MemcachedClient& client, const std::string& address,
                          std::string key = "k") {
  while (client.server_of(key).to_string() != address) key += 'k';
  return key;
}
