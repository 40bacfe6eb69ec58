#include "undo_append.hpp"

#include <fmt/format.h>

#include <cstdint>
#include <sstream>
#include <string>

#include "../base/failure.hpp"
#include "../net/socket.hpp"
#include "../platform/clock.hpp"
#include "../wire/record.hpp"

namespace memcachedlock::detail {

void undo_append(const ServerAddress& server, const ClientOptions& options, std::string_view key,
                 const std::optional<Item>& found, std::string_view words) {
  if (!found || Record::is_of_this_version(found->value)) return;
  const std::size_t at = found->value.find(words);  // more may have been appended since
  if (at == std::string::npos) return;
  const std::string rest = std::string(found->value).erase(at, words.size());
  const auto deadline = Clock::now() + options.operation_timeout;
  try {
    RawSocket socket(server, tls_for(server, options), options.operation_timeout);
    std::string answer;
    const auto query = [&](const std::string& request) {
      answer.clear();
      socket.send(request + "mn\r\n", deadline);  // `mn` is answered by MN, which ends the answer
      while (!answer.ends_with("MN\r\n") && !answer.starts_with("ERROR") &&
             socket.receive(answer, deadline)) {
      }
    };
    // The item is read again, because a CAS id is valid only on the connection that learned it.
    query(fmt::format("mg {} t f c v\r\n", key));
    if (!answer.ends_with("\r\n" + found->value + "\r\nMN\r\n")) return;
    std::istringstream figures(answer);
    std::string code;
    std::size_t size = 0;
    char name = 0;
    long left = 0;
    std::uint64_t flags = 0;
    std::uint64_t cas = 0;
    figures >> code >> size >> name >> left >> name >> flags >> name >> cas;
    // An item in its last second expires by itself. More than 30 days would mean a time in 1970.
    constexpr long longest = 2'592'000;
    if (!figures || left == 0 || left > longest) return;
    const long expiry = left < 0 ? 0 : left;  // -1: it never expires
    query(
        fmt::format("ms {} {} C{} T{} F{}\r\n{}\r\n", key, rest.size(), cas, expiry, flags, rest));
  } catch (const Failure&) {  // the words stay in the other program's item
  }
}

}  // namespace memcachedlock::detail
