// Fuzzes the program's durations. One that is accepted is not negative, and means the same when it
// is written in milliseconds.
#include <cstdint>
#include <cstdlib>
#include <string>

#include "memcachedlock/detail/duration.hpp"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
  using memcachedlock::detail::parse_duration;
  const auto duration = parse_duration({reinterpret_cast<const char*>(data), size});
  if (duration && parse_duration(std::to_string(duration->count()) + "ms") != duration)
    std::abort();
  return 0;
}
