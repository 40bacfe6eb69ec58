// Fuzzes fencing tokens. A text must be refused by a short InvalidOption, or be the token's string
// apart from the case of its digits.
#include <strings.h>

#include <cstdint>
#include <cstdlib>
#include <string>
#include <string_view>

#include "memcachedlock/fencing_token.hpp"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
  const std::string_view text(reinterpret_cast<const char*>(data), size);
  try {
    const std::string again = memcachedlock::FencingToken::parse(text).to_string();
    if (again.size() != size || strncasecmp(again.data(), text.data(), size) != 0) std::abort();
  } catch (const memcachedlock::InvalidOption& error) {
    if (std::string_view(error.what()).size() > 1'000) std::abort();
  }
  return 0;
}
