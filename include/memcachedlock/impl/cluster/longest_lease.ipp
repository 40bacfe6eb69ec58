#include "longest_lease.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <exception>
#include <optional>
#include <utility>
#include <vector>

#include "../base/parallel.hpp"
#include "../server/server_items.hpp"
#include "memcachedlock/error.hpp"
#include "other_servers.hpp"

namespace memcachedlock::detail {

namespace {

void raise_at(Server& server, const Key& key, std::chrono::milliseconds lease,
              std::optional<SeenItem> seen, const ClientOptions& options) {
  update_item(server, key, std::move(seen), options,
              [&](ServerItem& item) { item.max_lease = std::max(item.max_lease, lease); });
}

}  // namespace

void raise_longest_lease(CurrentLists& lists, Server& here, const Key& key,
                         std::chrono::milliseconds lease, bool must) {
  const auto check = [&](const std::vector<OtherAnswer>& others) {
    for (const OtherAnswer& other : others) {
      if (!must || other.error.empty()) continue;
      throw Unavailable(fmt::format("a lease of {} ms is longer than any before, so all servers "
                                    "must record it once, and {} does not answer ({})",
                                    lease.count(), other.from->name(), other.error),
                        key.text(), other.from->name());
    }
  };
  // All are read before one is written to, because clients assume that all servers know a lease
  // that one of them knows.
  std::vector<OtherAnswer> others = send_to_all(other_servers(lists.membership(), &here), key);
  check(others);
  const auto own = here.read_item(key.text()).server_item;
  in_parallel(others, [&](OtherAnswer& other) {
    try {
      raise_at(*other.from, key, lease, other.item, lists.options());
    } catch (const std::exception& error) {
      other.error = error.what();
    }
  });
  check(others);
  raise_at(here, key, lease, own, lists.options());
}

}  // namespace memcachedlock::detail
