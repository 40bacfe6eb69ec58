#include "server_items.hpp"

#include <fmt/format.h>

#include "memcachedlock/detail/visible.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

bool is_confirmed(const std::optional<SeenItem>& seen) {
  return seen && seen->item && seen->item->confirmed;
}

std::uint64_t id_of(const std::optional<SeenItem>& seen) {
  return seen && seen->item ? seen->item->id : 0;
}

Snapshot replace_item(Server& server, std::string_view key, const ServerItem& item,
                      const Cas& replaced) {
  return server.write_item(
      key, [&](const ClockReading&, std::int64_t) { return std::optional(item); }, replaced);
}

void update_item(Server& server, const Key& key, std::optional<SeenItem> seen,
                 const ClientOptions& options, const std::function<void(ServerItem&)>& change) {
  constexpr int max_tries = 64;  // each failed try means that another client has changed the item
  const auto until = Clock::now() + 2 * options.operation_timeout;
  for (int tries = 0; seen && seen->item; ++tries) {
    ServerItem item = *seen->item;
    change(item);
    if (item == *seen->item) return;
    if (tries == max_tries) server.raise_full(key);
    if (Clock::now() > until) {
      throw Unavailable(fmt::format("{} answers too slowly", server.name()), key.text(),
                        server.name());
    }
    seen = replace_item(server, key.text(), item, seen->cas).server_item;
  }
}

bool names_server(std::string_view list, std::string_view server) {
  for (std::size_t start = 0;;) {
    const auto comma = list.find(',', start);
    if (list.substr(start, comma - start) == server) return true;
    if (comma == std::string_view::npos) return false;
    start = comma + 1;
  }
}

std::string printable_start(std::string_view text) {
  return visible(text.substr(0, longest_shown));
}

void reject_server_item(const Server& server, std::string_view text, const ClientOptions& options,
                        const Key& key) {
  throw ServerError(
      fmt::format("the item \"{}\" on {} is not what this version of memcachedlock keeps there, so "
                  "it is left alone: \"{}{}\"; use one version for all clients of a server, or "
                  "delete the item if nobody holds a lock",
                  Key::server_item(options.prefix), server.name(), printable_start(text),
                  text.size() > longest_shown ? "..." : ""),
      key.text(), server.name());
}

void raise_no_cas(Server& server, const Key& key) {
  const ServerError error(fmt::format("{} runs without compare-and-swap, so locks could not be "
                                      "released safely: start memcached without -C (--disable-cas)",
                                      server.name()),
                          key.text(), server.name());
  server.open_breaker(CircuitBreaker::State::refusing, error);  // each call would set it up anew
  throw ServerError(error);
}

}  // namespace memcachedlock::detail
