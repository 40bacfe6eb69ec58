#include "memcachedlock/detail/awaited_items.hpp"

#include <vector>

#include "../base/parallel.hpp"
#include "../cluster/cluster.hpp"
#include "../wire/marker.hpp"

namespace memcachedlock::detail {

AwaitedItems read_awaited_items(const MemcachedClient& client, const ServerAddress& address,
                                std::span<const LockStatus> locks) {
  std::vector<std::pair<std::string, std::string>> ids_and_edge_names;
  for (const LockStatus& lock : locks) {
    for (const Participant& holder : lock.holders) {
      const std::string& id = holder.acquisition_id();
      ids_and_edge_names.emplace_back(id, wait_edge_name(client.options().prefix, id));
    }
  }

  AwaitedItems items;
  Server& server = Cluster::of(client).server_at(address);
  for_each_chunk(ids_and_edge_names, max_locks_per_request, [&](const auto chunk) {
    std::vector<Connection::Write> reads;
    for (const auto& id_and_edge_name : chunk) reads.push_back({.key = id_and_edge_name.second});
    const std::vector<Snapshot> snapshots = server.write_and_read_items(reads, {});
    for (std::size_t index = 0; index < chunk.size(); ++index) {
      const std::optional<Item>& item = snapshots[index].lock;
      if (const auto edge = item ? WaitEdge::parse(item->value) : std::nullopt)
        items.emplace(chunk[index].first, edge->item);
    }
  });
  return items;
}

}  // namespace memcachedlock::detail
