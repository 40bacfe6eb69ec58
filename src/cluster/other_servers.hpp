// Asks the other servers of the lists what they know about the lists.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "cluster/current_lists.hpp"
#include "memcachedlock/key.hpp"
#include "server/server.hpp"

namespace memcachedlock::detail {

/// Returns the servers of the view except `but`. Those that are not known to be silent come first,
/// and among them those of the new list.
std::vector<Server*> other_servers(const Membership& membership, const Server* but);

/// What a server keeps of itself, or why it could not be read.
struct OtherAnswer {
  Server* from = nullptr;
  std::optional<SeenItem> item = {};
  std::string error = {};  ///< why there is no answer
};
/// Asks all these servers at the same time. If one is slow to fail, its silence is expected for the
/// next 5 s.
std::vector<OtherAnswer> send_to_all(const std::vector<Server*>& servers, const Key& key);

/// Calls CurrentLists::learn(). Before that throws ServersDiffer, asks the servers that the client
/// has used whether a move explains the item.
void learn_with_others(CurrentLists& lists, Server& at, const SeenItem& seen, const Key& key);
/// Asks the other servers whether the lists have changed, because the server `unresponsive` did not
/// answer. Returns whether they have. Throws ServersDiffer.
bool find_move(CurrentLists& lists, const Server& unresponsive, const Key& key);

}  // namespace memcachedlock::detail
