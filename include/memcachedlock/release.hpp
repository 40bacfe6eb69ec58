// Release: the result of releasing a lock.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include "memcachedlock/detail/formatter.hpp"

namespace memcachedlock {

/// The result of releasing a lock.
enum class Release {
  released,  ///< The lock was held until this release.
  lost,      ///< The lock had already been lost. The release does not affect other holders.
  /// The server did not respond, so the lock is freed later, by a background thread or when the
  /// lease expires. Also returned if the work ran without the lock (OnUnavailable::proceed).
  unavailable
};

/// @cond
template <>
constexpr std::string_view detail::enumerator_name(Release value) noexcept {
  switch (value) {
    case Release::released:
      return "released";
    case Release::lost:
      return "lost";
    case Release::unavailable:
      return "unavailable";
  }
  return "unknown";
}
/// @endcond

}  // namespace memcachedlock
