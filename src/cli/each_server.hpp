// Queries all servers of a client, so that one that hangs does not use up the time of the others.
#pragma once

#include <algorithm>
#include <chrono>
#include <future>
#include <iterator>
#include <type_traits>
#include <vector>

#include "memcachedlock/client.hpp"

namespace memcachedlock::cli {

/// Returns the results of `query(server)`, in the order of MemcachedClient::servers(). The calls
/// run in turn, which needs few threads and descriptors. But a call that lasts goes on beside the
/// next ones, so that all begin in the first half of `limit`. If no thread can be made, a call runs
/// when its result is read.
template <class Query>
auto query_each_server(const MemcachedClient& client, std::chrono::milliseconds limit,
                       const Query& query) {
  constexpr std::chrono::milliseconds usual{100};
  const auto head_start =
      std::min<std::chrono::milliseconds>(usual, limit / 2 / std::ssize(client.servers()));
  std::vector<std::future<std::invoke_result_t<Query, ServerAddress>>> responses;
  for (const ServerAddress& server : client.servers()) {
    responses.push_back(std::async(std::launch::async | std::launch::deferred, query, server));
    responses.back().wait_for(head_start);
  }
  return responses;
}

}  // namespace memcachedlock::cli
