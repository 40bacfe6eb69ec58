// The part of an acquisition ID that the library and the command-line tool both read.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <string_view>

namespace memcachedlock::detail {

/// Returns the random ID of the process that generated the acquisition ID.
inline std::string_view process_id_of(std::string_view acquisition_id) {
  return acquisition_id.substr(0, acquisition_id.find('.'));
}

}  // namespace memcachedlock::detail
