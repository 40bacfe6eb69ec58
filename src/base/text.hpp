// Text that people have written: as a setting, and in a message.
#pragma once

#include <string>
#include <string_view>

namespace memcachedlock::detail {

inline constexpr std::string_view white_space = " \t\r\n";

/// The text without what editors and configuration files put around a value: a byte order mark,
/// white space, and one pair of quotation marks.
std::string_view bare(std::string_view text);

/// The text with ASCII letters in lower case, whatever the program's locale is.
std::string lower_case(std::string_view text);

/// The beginning of `text` for messages, up to 80 bytes, without half a character at its end.
std::string excerpt(std::string_view text);

}  // namespace memcachedlock::detail
