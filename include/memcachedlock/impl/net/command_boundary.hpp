// Tracks whether a stream of text protocol commands ends between two commands.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>

#include "../base/text.hpp"

namespace memcachedlock::detail {

/// Understands only the commands that Connection sends.
class CommandBoundary {
 public:
  void add(std::string_view bytes) {
    while (!bytes.empty()) {
      const bool is_data = data_bytes_left_ > 0;
      const std::string_view part = bytes.substr(
          0, is_data ? data_bytes_left_ : std::min(bytes.find('\n'), bytes.size()) + 1);
      bytes.remove_prefix(part.size());
      if (is_data) {
        data_bytes_left_ -= part.size();
      } else if (line_.append(part).ends_with('\n')) {
        data_bytes_left_ = data_size(line_);
        line_.clear();
      }
    }
  }
  [[nodiscard]] bool is_reached() const noexcept { return line_.empty() && data_bytes_left_ == 0; }

 private:
  /// The line `COMMAND KEY FLAGS EXPIRY BYTES ...` is followed by BYTES bytes and a line break.
  static std::size_t data_size(std::string_view line) {
    if (!line.starts_with("add ") && !line.starts_with("append ") && !line.starts_with("cas "))
      return 0;
    for (int word = 0; word < 4; ++word) line.remove_prefix(line.find(' ') + 1);
    return parse_number<std::size_t>(line.substr(0, line.find_first_of(" \r"))).value_or(0) + 2;
  }

  std::string line_;
  std::size_t data_bytes_left_ = 0;
};

}  // namespace memcachedlock::detail
