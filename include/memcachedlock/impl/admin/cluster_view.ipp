#include "cluster_view.hpp"

#include <fmt/format.h>

#include <algorithm>
#include <cstddef>
#include <exception>

#include "../base/failure.hpp"
#include "../base/parallel.hpp"
#include "../server/metadata_store.hpp"
#include "memcachedlock/error.hpp"

namespace memcachedlock::detail {

void ServerView::read() {
  versioned.reset();
  error.clear();
  is_unresponsive = false;
  try {
    versioned = read_metadata(*server, {}).metadata;
    if (versioned && !versioned->parsed) {
      error = fmt::format("{} stores unrecognized data instead of its server list: \"{}\"",
                          server->name(), printable_prefix(versioned->text));
    }
  } catch (const std::exception& failure) {
    error = failure.what();
    is_unresponsive = is_instance_of<Unavailable>(failure);
  }
}

void read_in_parallel(std::span<ServerView> servers) {
  in_parallel(servers, [](ServerView& view) {
    if (!view.gone) view.read();
  });
}

void ServerView::write(const MetadataFactory& make) {
  std::optional<Cas> replaced;
  if (metadata() != nullptr) replaced = versioned->cas;
  versioned = write_metadata(*server, {}, make, replaced).metadata;
}

bool is_same_server(const ServerView& one, const ServerView& other) {
  return one.metadata() != nullptr && other.metadata() != nullptr &&
         one.metadata()->id == other.metadata()->id;
}

bool has_server(const Routing& list, const Server& server) {
  return std::find(list.servers().begin(), list.servers().end(), &server) != list.servers().end();
}

ClusterView::ClusterView(MembershipTracker& membership_tracker,
                         const std::vector<const Routing*>& roots,
                         const std::vector<ServerAddress>& gone) {
  for (const Routing* list : roots) add(*list, gone);
  // Also add the servers that the metadata lists. This finds the current servers even from a server
  // that was removed, because it still stores the list that replaced it.
  // NOLINTNEXTLINE(modernize-loop-convert): add() appends to the vector during the loop
  for (std::size_t index = 0; index < all_.size(); ++index) {
    if (all_[index].metadata() == nullptr) continue;
    const ServerMetadata metadata = *all_[index].metadata();
    try {
      add(membership_tracker.known().routing(metadata.list.text), gone);
      if (metadata.next) add(membership_tracker.known().routing(metadata.next->text), gone);
    } catch (const InvalidServers& error) {
      // Any client can write the metadata, so the list may be invalid.
      all_[index].error = fmt::format("{} stores an invalid server list: {}",
                                      all_[index].server->name(), error.what());
    }
  }
}

void ClusterView::add(const Routing& list, const std::vector<ServerAddress>& gone) {
  const std::size_t known = all_.size();
  for (Server* server : list.servers()) {
    if (std::ranges::find(all_, server, &ServerView::server) != all_.end()) continue;
    ServerView& view = all_.emplace_back();
    view.server = server;
    view.gone = std::find(gone.begin(), gone.end(), server->address()) != gone.end();
  }
  read_in_parallel(std::span(all_).subspan(known));
}

StoredServerList ClusterView::with_self(const Routing& list, const ServerView& view) const {
  for (const Server* server : list.servers()) {
    const bool is_self = server == view.server ||
                         std::any_of(all_.begin(), all_.end(), [&](const ServerView& other) {
                           return other.server == server && is_same_server(other, view);
                         });
    if (is_self) return {list.text(), server->name()};
  }
  return {list.text(), {}};
}

}  // namespace memcachedlock::detail
