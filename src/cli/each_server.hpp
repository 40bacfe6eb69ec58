// Queries all servers of a client without letting an unresponsive server use up the time limit.
#pragma once

#include <algorithm>
#include <chrono>
#include <future>
#include <iterator>
#include <type_traits>
#include <vector>

#include "memcachedlock/client.hpp"

namespace memcachedlock::cli {

/// Returns a future for each `query(server)`, in the order of MemcachedClient::servers().
///
/// The queries normally run one after another, which needs few threads and file descriptors. If a
/// query is slow, the next one starts concurrently, so that all of them start within the first half
/// of `time_limit`. If no thread can be created, a query is deferred until its result is read.
template <class Query>
auto query_each_server(const MemcachedClient& client, std::chrono::milliseconds time_limit,
                       const Query& query) {
  constexpr std::chrono::milliseconds max_stagger_delay{100};
  const auto stagger_delay = std::min<std::chrono::milliseconds>(
      max_stagger_delay, time_limit / 2 / std::ssize(client.servers()));
  std::vector<std::future<std::invoke_result_t<Query, ServerAddress>>> responses;
  for (const ServerAddress& server : client.servers()) {
    responses.push_back(std::async(std::launch::async | std::launch::deferred, query, server));
    responses.back().wait_for(stagger_delay);
  }
  return responses;
}

}  // namespace memcachedlock::cli
