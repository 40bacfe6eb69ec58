// Fuzzes server lists. A list must be refused by a short InvalidServers, or read the same after it
// is written again.
#include <cstdint>
#include <cstdlib>
#include <string>
#include <string_view>
#include <vector>

#include "memcachedlock/error.hpp"
#include "memcachedlock/servers.hpp"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
  std::vector<memcachedlock::ServerAddress> servers;
  try {
    servers = memcachedlock::parse_servers({reinterpret_cast<const char*>(data), size});
  } catch (const memcachedlock::InvalidServers& error) {
    if (std::string_view(error.what()).size() > 1'000) std::abort();
    return 0;
  }
  std::string again;
  for (const auto& server : servers) again += (again.empty() ? "" : ",") + server.to_string();
  if (memcachedlock::parse_servers(again) != servers) std::abort();
  return 0;
}
