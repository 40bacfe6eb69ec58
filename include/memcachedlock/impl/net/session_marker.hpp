// A command whose response cannot be mistaken for any earlier one, which therefore marks the end of
// a kept session's late responses.
#pragma once

#include <fmt/format.h>

#include <algorithm>
#include <cstdint>
#include <string>
#include <string_view>

#include "command_boundary.hpp"
#include "memcachedlock/client_options.hpp"

namespace memcachedlock::detail {

/// In the text protocol, the marker deletes a name that is never stored. In the binary protocol it
/// is VERSION, because memcached rejects commands for items before the client has authenticated.
class SessionMarker {
 public:
  static constexpr std::size_t max_response_size = binary_header_size + 255;

  /// memcached echoes `number`, which must be unpredictable and differ from earlier ones.
  SessionMarker(const ClientOptions& options, std::uint64_t number) : protocol_(options.protocol) {
    if (protocol_ == Protocol::text) {
      opaque_ = fmt::format(" O{:016x}\r\n", number);
      command_ = fmt::format("md {}^sync{}", options.prefix, opaque_);
      return;
    }
    // libmemcached numbers its own VERSION requests with the low 16 bits, in host byte order.
    const std::uint32_t opaque = static_cast<std::uint32_t>(number) | 0x8000'0000U;
    opaque_.assign(reinterpret_cast<const char*>(&opaque), sizeof opaque);
    command_ = version_header('\x80', 0) + std::string(8, '\0');
  }

  [[nodiscard]] const std::string& command() const noexcept { return command_; }

  /// Returns whether `responses` ends with the complete response to this marker.
  [[nodiscard]] bool is_at_end_of(std::string_view responses) const {
    if (protocol_ == Protocol::text) return responses.ends_with(opaque_);
    for (auto size = binary_header_size; size <= std::min(responses.size(), max_response_size);
         ++size) {
      const std::string header = version_header('\x81', size - binary_header_size);
      if (responses.substr(responses.size() - size).starts_with(header)) return true;
    }
    return false;
  }

 private:
  /// Returns the header of a VERSION request or response, without the CAS id at its end.
  [[nodiscard]] std::string version_header(char magic, std::size_t body_size) const {
    constexpr char opcode = '\x0b';
    return std::string{magic, opcode} + std::string(9, '\0') + static_cast<char>(body_size) +
           opaque_;
  }

  Protocol protocol_;
  std::string opaque_;
  std::string command_;
};

}  // namespace memcachedlock::detail
