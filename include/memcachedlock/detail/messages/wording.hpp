// Adapts the library's own words before a message is composed. A finished message is never
// searched, because a key, a scope or a path in it may contain the same words.
#pragma once

#include "memcachedlock/detail/export.hpp"

#include <string>
#include <string_view>

namespace memcachedlock::detail {

inline constexpr std::string_view library_prefix = "memcachedlock: ";

/// Returns `message` without a leading `library_prefix`. Use it to quote one error in another
/// message.
inline std::string_view without_library_prefix(std::string_view message) {
  if (message.starts_with(library_prefix)) message.remove_prefix(library_prefix.size());
  return message;
}

/// Returns `text` in the terms of this program, so that the command-line tool names its own flags
/// instead of the library's options. Use it for every text that names an option for which the tool
/// has a flag. `text` may contain numbers, but no string that came from a user or a server.
[[nodiscard]] MEMCACHEDLOCK_EXPORT std::string reworded(std::string text);

/// Sets the function that reworded() applies. Only the command-line tool calls this, before it
/// starts any thread.
MEMCACHEDLOCK_EXPORT void set_rewording(std::string (*reword)(std::string)) noexcept;

}  // namespace memcachedlock::detail
