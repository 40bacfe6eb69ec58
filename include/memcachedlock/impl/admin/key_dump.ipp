#include "key_dump.hpp"

#include <cstddef>
#include <utility>

#include "../base/text.hpp"

namespace memcachedlock::detail {

void KeyDump::read(std::string_view bytes) {
  constexpr std::size_t longest_line = 4'096;
  while (state_ == State::reading && !bytes.empty()) {
    const auto end = bytes.find('\n');
    line_ += bytes.substr(0, end);
    if (end == std::string_view::npos) {
      if (line_.size() > longest_line) state_ = State::refused;
      break;
    }
    bytes.remove_prefix(end + 1);
    if (line_.ends_with('\r')) line_.pop_back();  // item lines have none
    state_ = read_line();
    if (state_ == State::reading) line_.clear();
  }
}

KeyDump::State KeyDump::read_line() {
  const std::string_view line = line_;
  constexpr std::string_view item = "key=";
  if (line.starts_with(item)) {
    std::string name = percent_decoded(line.substr(item.size(), line.find(' ') - item.size()));
    if (name.starts_with(prefix_)) items_.push_back(std::move(name));
    return State::reading;
  }
  if (line == "OK") return State::reading;
  if (line == "END" || line.starts_with("VERSION ")) return State::done;
  if (line.starts_with("NOTSTARTED")) return State::done;  // the server has no items
  if (line.starts_with("BUSY") || line.starts_with("ERROR locked")) return State::busy;
  if (line.starts_with("BADCLASS")) return State::not_known;
  return State::refused;
}

}  // namespace memcachedlock::detail
