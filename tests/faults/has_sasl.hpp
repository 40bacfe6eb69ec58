// Tests of logins skip if libmemcached was built without SASL, as it is by default.
#pragma once

#include <string_view>

#include "memcachedlock/client.hpp"
#include "memcachedlock/error.hpp"
#include "support/child.hpp"

inline constexpr const char* without_sasl = "libmemcached was built without SASL";

/// Asks in a child, because some tests need a process that has not used the library.
inline bool has_sasl() {
  return !ended_well(in_child([] {
    try {
      const memcachedlock::MemcachedClient client(
          "/unused.sock", {.protocol = memcachedlock::Protocol::binary, .sasl_user = "user"});
    } catch (const memcachedlock::InvalidOption& error) {
      return std::string_view(error.what()).find(without_sasl) != std::string_view::npos;
    }
    return false;
  }));
}
