// A request or response packet of memcached's binary protocol.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace memcachedlock::model {

inline std::uint64_t from_big_endian(std::string_view bytes) {
  std::uint64_t number = 0;
  for (const char byte : bytes) number = number << 8U | static_cast<unsigned char>(byte);
  return number;
}

inline std::string to_big_endian(std::uint64_t number, std::size_t size) {
  std::string bytes(size, '\0');
  for (; size > 0; number >>= 8U) bytes[--size] = static_cast<char>(number);
  return bytes;
}

enum class Opcode : std::uint8_t {
  set = 0x01,
  add = 0x02,
  replace = 0x03,
  remove = 0x04,
  quit = 0x07,
  noop = 0x0a,
  version = 0x0b,
  get_key = 0x0c,
  get_key_quiet = 0x0d,
  append = 0x0e,
  stat = 0x10,
  set_quiet = 0x11,
  add_quiet = 0x12,
  replace_quiet = 0x13,
  quit_quiet = 0x17,
  append_quiet = 0x19
};

struct Packet {
  static constexpr char request = '\x80';
  static constexpr char response = '\x81';

  char magic = request;
  Opcode opcode = Opcode::noop;
  std::uint64_t status = 0;
  std::uint64_t opaque = 0;
  std::uint64_t cas = 0;
  std::string extras = {};
  std::string key = {};
  std::string value = {};

  [[nodiscard]] std::string bytes() const {
    return std::string{magic, static_cast<char>(opcode)} + to_big_endian(key.size(), 2) +
           to_big_endian(extras.size(), 1) + '\0' + to_big_endian(status, 2) +
           to_big_endian(extras.size() + key.size() + value.size(), 4) + to_big_endian(opaque, 4) +
           to_big_endian(cas, 8) + extras + key + value;
  }

  /// Removes the first packet from `input` and returns it, or returns nullopt if it is incomplete.
  static std::optional<Packet> take(std::string& input) {
    constexpr std::size_t header_size = 24;
    if (input.size() < header_size) return std::nullopt;
    const auto field = [&](std::size_t offset, std::size_t size) {
      return from_big_endian(std::string_view(input).substr(offset, size));
    };
    const auto key_offset = header_size + static_cast<std::size_t>(field(4, 1));
    const auto value_offset = key_offset + static_cast<std::size_t>(field(2, 2));
    const auto end = header_size + static_cast<std::size_t>(field(8, 4));
    if (input.size() < end) return std::nullopt;
    Packet packet{input[0],
                  static_cast<Opcode>(input[1]),
                  field(6, 2),
                  field(12, 4),
                  field(16, 8),
                  input.substr(header_size, key_offset - header_size),
                  input.substr(key_offset, value_offset - key_offset),
                  input.substr(value_offset, end - value_offset)};
    input.erase(0, end);
    return packet;
  }
};

}  // namespace memcachedlock::model
