// Fuzzes Bypass, which must consume whole replies and leave the rest in the socket.
#include <cstdint>
#include <cstdlib>

#include "support/bypassed_replies.hpp"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
  const std::string_view bytes(reinterpret_cast<const char*>(data), size);
  const BypassedSocket socket;
  socket.send(bytes);
  socket.close();
  const BypassedReplies replies = socket.read(2, std::chrono::seconds(1));
  const bool has_stopped_at_end = bytes.ends_with("\r\nEND\r\n" + replies.left_in_socket);
  if (replies.error == MEMCACHED_SUCCESS && !has_stopped_at_end) std::abort();
  return 0;
}
