// The map keys under which Lease::fencing_tokens() lists a lock's fencing tokens.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <array>
#include <cstddef>
#include <string>

namespace memcachedlock::detail {

/// Returns the map keys under which Lease::fencing_tokens() lists the tokens of `key`. A
/// MajorityLock has one token for each of its three servers, and other locks use only the first
/// name.
inline std::array<std::string, 3> token_names(const std::string& key) {
  return {key, "^1^" + key, "^2^" + key};
}

/// Returns the key that a name from token_names() belongs to, such as "job" for "^1^job".
inline std::string key_of_token(const std::string& name) {
  constexpr std::size_t prefix_size = 3;
  const bool has_prefix = name.size() > prefix_size && name[0] == '^' && name[2] == '^';
  return has_prefix ? name.substr(prefix_size) : name;
}

}  // namespace memcachedlock::detail
