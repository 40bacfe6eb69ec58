// Fuzzes SessionMarker, and CommandBoundary, whose result must not depend on how the stream is
// split.
#include <cstdint>
#include <cstdlib>
#include <string_view>

#include "net/command_boundary.hpp"
#include "net/session_marker.hpp"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
  const std::string_view stream(reinterpret_cast<const char*>(data), size);
  for (const auto protocol : {memcachedlock::Protocol::text, memcachedlock::Protocol::binary}) {
    memcachedlock::detail::CommandBoundary whole(protocol);
    memcachedlock::detail::CommandBoundary bytewise(protocol);
    whole.add(stream);
    for (const char& byte : stream) bytewise.add({&byte, 1});
    if (whole.is_reached() != bytewise.is_reached()) std::abort();
    (void)memcachedlock::detail::SessionMarker({.protocol = protocol}, 0).is_at_end_of(stream);
  }
  return 0;
}
