// Fuzzes CommandBoundary, whose result must not depend on how the stream is split.
#include <cstdint>
#include <cstdlib>
#include <string_view>

#include "net/command_boundary.hpp"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
  const std::string_view stream(reinterpret_cast<const char*>(data), size);
  memcachedlock::detail::CommandBoundary whole;
  memcachedlock::detail::CommandBoundary bytewise;
  whole.add(stream);
  for (const char& byte : stream) bytewise.add({&byte, 1});
  if (whole.is_reached() != bytewise.is_reached()) std::abort();
  return 0;
}
