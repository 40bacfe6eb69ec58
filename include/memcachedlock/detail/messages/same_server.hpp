// The error for a server list that names one server twice.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <string>

namespace memcachedlock::detail {

inline std::string same_server_message(const std::string& first, const std::string& second) {
  return first + " and " + second + " are the same server; remove one of them from the server list";
}

}  // namespace memcachedlock::detail
